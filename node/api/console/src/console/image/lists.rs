//! The lists on the page of an image. The page has their beginnings, and each list also has pages of its own.

use crate::console::address::with_query;
use crate::console::parts::{next_page, section, table};
use maud::{Html, html};

/// Most rows of all lists on a page.
const MAX_ROWS: usize = 60;
/// Rows of each list, if the page would have more than that.
const FIRST_ROWS: usize = 8;

/// Which lists a page has, and how many of their rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ShownLists {
    /// Address of the image.
    address: String,
    /// The name of the only list on this page, and the number of rows on the pages before.
    only: Option<(String, usize)>,
    /// Most rows of a list.
    limit: usize,
}

impl ShownLists {
    /// The beginnings of all lists, which have this many rows together.
    pub(super) fn all(address: String, rows: usize) -> Self {
        Self { address, only: None, limit: if rows > MAX_ROWS { FIRST_ROWS } else { MAX_ROWS } }
    }

    /// One list, after this many rows.
    pub(super) fn one(address: String, name: &str, after: usize) -> Self {
        Self { address, only: Some((name.to_owned(), after)), limit: MAX_ROWS }
    }

    /// A list with its name in addresses and its title. Empty if it has no rows, or if the page is about another list.
    pub(super) fn show<T>(
        &self,
        (name, title): (&str, &str),
        columns: &[&str],
        items: impl ExactSizeIterator<Item = T>,
        row: impl Fn(T) -> Vec<Html>,
    ) -> Html {
        let (total, after) = (items.len(), self.only.as_ref().map_or(0, |(_, after)| *after));
        let is_elsewhere = self.only.as_ref().is_some_and(|(only, _)| only != name);
        if is_elsewhere || after >= total {
            return html! {};
        }
        let rows: Vec<Vec<Html>> = items.skip(after).take(self.limit).map(row).collect();
        let end = after + rows.len();
        let next = if self.only.is_some() { end.to_string() } else { String::new() };
        let address = with_query(&self.address, &[("list", name), ("after", next.as_str())]);
        let content = html! {
            (table(title, columns, &rows))
            @if end < total {
                @if self.only.is_some() {
                    (next_page(&address))
                } @else {
                    p { a href=(address) { (title) ": all " (total) } }
                }
            }
        };
        section(title, &content)
    }
}

#[cfg(test)]
mod tests {
    use super::ShownLists;
    use maud::html;
    use std::ops::Range;

    /// The rows of a page with a list of numbers, and what is behind them.
    fn shown(lists: &ShownLists, total: usize) -> (Vec<usize>, String) {
        let page = lists.show(("layers", "Layers"), &["Layer"], 0..total, |number| vec![html! { "<" (number) }]);
        let page = page.into_string();
        let (rows, rest) = page.split_once("</table>").unwrap_or((page.as_str(), ""));
        let numbers = rows.split("&lt;").skip(1).filter_map(|cell| cell.split('<').next()?.parse().ok());
        (numbers.collect(), rest.to_owned())
    }

    fn numbers(range: Range<usize>) -> Vec<usize> {
        range.collect()
    }

    #[test]
    fn a_page_has_all_rows_if_they_are_few_and_else_the_first_of_each_list() {
        let few = ShownLists::all("/a".to_owned(), 60);
        assert_eq!(shown(&few, 50), (numbers(0..50), "</section>".to_owned()));
        assert_eq!(shown(&few, 0), (Vec::new(), String::new()));
        let (rows, rest) = shown(&ShownLists::all("/a".to_owned(), 61), 50);
        assert_eq!(rows, numbers(0..8));
        assert!(rest.contains("href=\"/a?list=layers\"") && rest.contains("Layers: all 50"), "{rest}");
    }

    #[test]
    fn a_list_has_pages_of_its_own() {
        let page = |after| ShownLists::one("/a".to_owned(), "layers", after);
        let (rows, rest) = shown(&page(0), 500);
        assert_eq!(rows, numbers(0..60));
        assert!(rest.contains("href=\"/a?list=layers&amp;after=60\""), "{rest}");
        assert_eq!(shown(&page(480), 500), (numbers(480..500), "</section>".to_owned()));
        for after in [500, usize::MAX] {
            assert_eq!(shown(&page(after), 500), (Vec::new(), String::new()), "{after}");
        }
        assert_eq!(shown(&ShownLists::one("/a".to_owned(), "labels", 0), 500), (Vec::new(), String::new()));
    }
}
