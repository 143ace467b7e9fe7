#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::search::{SearchWords, search};
use super::tag_order::TagOrder;
use super::tags::TagPage;
use super::{RepoPrefix, TagsQuery, View, query};
use portolan_meta::memory::CountingView;
use portolan_registry_deletion::lifecycle::fixtures::TestRegistry;
use portolan_replication::ObservedStates;

/// How many rows are read of a repository with this many tags: for the first page of all tags, for a filter with a few
/// results, and for a search that finds them.
fn rows_read(tags: usize) -> [usize; 3] {
    let mut registry = TestRegistry::new();
    let names: Vec<String> = (0..tags).map(|number| format!("v{}.{}", number / 100, number % 100)).collect();
    for names in names.chunks(16) {
        registry.push("app", "image", &[("base", 100)], &names.iter().map(String::as_str).collect::<Vec<_>>());
    }
    let repo = query::repo(&registry.state, &"app".parse().unwrap()).unwrap().unwrap().id;
    let counted = |read: &dyn Fn(&dyn View)| {
        let view = CountingView::new(&registry.state);
        read(&view);
        view.rows()
    };
    let page = |text: &str, expected: usize| {
        counted(&|view| {
            let (text, repo_name) = (Some(text.to_owned()), "app".parse().unwrap());
            let wanted =
                TagsQuery { repo: repo_name, text, digest: None, n: 50, order: TagOrder::Version, after: None };
            let page = TagPage::read(view, repo, &wanted, ObservedStates::new()).unwrap();
            assert_eq!(page.report.tags.len(), expected);
        })
    };
    let search = counted(&|view| {
        let found = search(view, &SearchWords::parse("app v0.1"), 50, &[RepoPrefix::default()]).unwrap();
        assert_eq!(found.tags.len(), 11);
    });
    [page("", 50), page("v0.1", 11), search]
}

#[test]
fn each_further_tag_of_a_repository_costs_one_row() {
    const FEW: usize = 100;
    const MANY: usize = 10_000;
    for (few, many) in rows_read(FEW).into_iter().zip(rows_read(MANY)) {
        // Each part of the list also needs the row of the repository.
        let most = few + (MANY - FEW) * 101 / 100;
        assert!(many <= most, "{few} rows of {FEW} tags, {many} rows of {MANY} tags");
    }
}
