//! The pages of the sign-in in a browser. They look like those of the console.

use crate::console::{bare, command};
use maud::html;
use portolan_api::query::encode;

/// The providers to choose from.
pub(super) fn choice(providers: &[String]) -> String {
    let content = html! {
        @if providers.is_empty() {
            p { "This registry has no identity provider for browsers. Sign in with your password or a secret:" }
            (command("docker login"))
        } @else {
            ul { @for provider in providers { li { a href={ "/login/" (encode(provider)) } { (provider) } } } }
        }
    };
    bare("Sign in", &content)
}

/// How to use the token of a person who has signed in. `host` is the address of the registry.
pub(super) fn signed_in(host: &str, name: &str, token: &str) -> String {
    let content = html! {
        p { "Sign in on your machine with this command:" }
        (command(&format!("docker login {host} -u {name}")))
        p { "It asks for a password. Paste this token, which lasts 30 days:" }
        (command(token))
        p { "The token is as good as your password. Do not share it." }
    };
    bare(&format!("You are {name}"), &content)
}

/// Why the sign-in failed. `next`: the page of the console that the person wanted to open.
pub(super) fn failure(reason: &str, next: Option<&str>) -> String {
    let again = next.map_or_else(|| "/login".to_owned(), |next| format!("/ui/login?next={}", encode(next)));
    let content = html! {
        p { (reason) }
        p { a href=(again) { "Sign in again" } }
    };
    bare("You are not signed in", &content)
}

#[cfg(test)]
mod tests {
    use super::{choice, failure, signed_in};

    #[test]
    fn texts_of_others_cannot_change_a_page() {
        let page = failure("<script>alert(1)</script>", Some("\"><script>"));
        assert!(page.contains("&lt;script&gt;alert(1)&lt;/script&gt;"), "{page}");
        assert_eq!(page.matches("<script").count(), 1, "only that of the console: {page}");
    }

    #[test]
    fn a_page_has_what_the_person_needs() {
        let page = signed_in("eu.reg:5000", "alice", "a.b.c");
        for part in ["<h1>You are alice</h1>", "docker login eu.reg:5000 -u alice", "<code>a.b.c</code>"] {
            assert!(page.contains(part), "{part}: {page}");
        }
        let page = choice(&["corp".to_owned(), "a+b".to_owned()]);
        for part in ["href=\"/login/corp\"", "href=\"/login/a%2Bb\""] {
            assert!(page.contains(part), "{part}: {page}");
        }
        assert!(choice(&[]).contains("no identity provider"));
        assert!(failure("no", None).contains("href=\"/login\""));
        assert!(failure("no", Some("/ui/regions?a=b")).contains("href=\"/ui/login?next=/ui/regions%3Fa%3Db\""));
    }
}
