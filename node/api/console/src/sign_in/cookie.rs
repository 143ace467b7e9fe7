//! The cookies of a sign-in in a browser that has begun.

use crate::console::after_sign_in;
use portolan_api::cookie::BrowserCookie;
use portolan_api::query::{decode, encode};
use portolan_registry::BrowserSignIn;

const COOKIE: BrowserCookie = BrowserCookie("portolan-login");
/// A cookie of its own, because nodes of earlier versions read the first one, too.
const NEXT: BrowserCookie = BrowserCookie("portolan-next");

/// How long a person may take at the provider, in seconds.
const MAX_AGE: u32 = 600;

/// A sign-in that has begun.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LoginCookie {
    /// Name of the provider.
    pub(super) provider: String,
    /// The codes. The cookie does not contain the URL.
    pub(super) begun: BrowserSignIn,
}

impl LoginCookie {
    /// The value of `Set-Cookie`. `is_secure`: the browser uses TLS.
    pub(super) fn header(&self, is_secure: bool) -> String {
        let BrowserSignIn { state, nonce, verifier, .. } = &self.begun;
        COOKIE.set(is_secure, &format!("{}.{state}.{nonce}.{verifier}", self.provider), Some(MAX_AGE))
    }

    /// The value of `Set-Cookie` that removes the cookie.
    pub(super) fn removal(is_secure: bool) -> String {
        COOKIE.removal(is_secure)
    }

    /// Finds the cookie in the `Cookie` headers of a request.
    pub(super) fn find<'a>(headers: impl IntoIterator<Item = &'a str>, is_secure: bool) -> Option<Self> {
        // Only the name of the provider may contain dots.
        let mut parts = COOKIE.find(headers, is_secure)?.rsplitn(4, '.').map(str::to_owned);
        let (verifier, nonce, state) = (parts.next()?, parts.next()?, parts.next()?);
        let provider = parts.next()?;
        Some(Self { provider, begun: BrowserSignIn { url: String::new(), state, nonce, verifier } })
    }
}

/// The page of the console that a person opens with the sign-in. Without it, the sign-in is for docker.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ConsoleReturn(pub(super) String);

impl ConsoleReturn {
    /// The page with this address. Another address, which another site may have chosen, becomes the first page.
    pub(super) fn to(address: &str) -> Self {
        Self(after_sign_in(Some(address)).to_owned())
    }

    /// The value of `Set-Cookie`. `is_secure`: the browser uses TLS.
    pub(super) fn header(&self, is_secure: bool) -> String {
        NEXT.set(is_secure, &encode(&self.0), Some(MAX_AGE))
    }

    /// The value of `Set-Cookie` that removes the cookie.
    pub(super) fn removal(is_secure: bool) -> String {
        NEXT.removal(is_secure)
    }

    /// Finds the cookie in the `Cookie` headers of a request.
    pub(super) fn find<'a>(headers: impl IntoIterator<Item = &'a str>, is_secure: bool) -> Option<Self> {
        NEXT.find(headers, is_secure).filter(|address| !address.is_empty()).map(|address| Self::to(&decode(address)))
    }
}

#[cfg(test)]
mod tests {
    use super::{BrowserSignIn, ConsoleReturn, LoginCookie};

    fn cookie(provider: &str) -> LoginCookie {
        let [state, nonce, verifier] = ["s-1", "n_2", "v"].map(str::to_owned);
        LoginCookie {
            provider: provider.to_owned(),
            begun: BrowserSignIn { url: String::new(), state, nonce, verifier },
        }
    }

    #[test]
    fn a_cookie_is_found_among_others() {
        for provider in ["corp", "id.example.org", "a+b@c"] {
            for is_secure in [false, true] {
                let header = cookie(provider).header(is_secure);
                let sent = header.split(';').next().unwrap_or_default();
                let headers = ["theme=dark; x".to_owned(), format!("a=b; {sent}; c=d")];
                let found = LoginCookie::find(headers.iter().map(String::as_str), is_secure);
                assert_eq!(found, Some(cookie(provider)));
                assert_eq!(LoginCookie::find([sent], !is_secure), None, "the other scheme has another cookie");
            }
        }
        for header in ["", "portolan-login", "portolan-login=", "portolan-login=a.b.c", "portolan-logins=a.b.c.d"] {
            assert_eq!(LoginCookie::find([header], false), None, "{header}");
        }
    }

    #[test]
    fn scripts_and_other_hosts_cannot_read_the_cookie() {
        assert_eq!(
            cookie("corp").header(true),
            "__Host-portolan-login=corp.s-1.n_2.v; Path=/; Max-Age=600; HttpOnly; SameSite=Lax; Secure"
        );
        assert_eq!(LoginCookie::removal(false), "portolan-login=; Path=/; Max-Age=0; HttpOnly; SameSite=Lax");
    }

    #[test]
    fn only_a_page_of_the_console_follows_a_sign_in() {
        for (address, expected) in [
            ("/ui/repos/team/app?q=a;b c&x=1", "/ui/repos/team/app?q=a;b c&x=1"),
            ("https://evil.example/", "/ui/"),
            ("//evil.example/ui/", "/ui/"),
            ("", "/ui/"),
        ] {
            let next = ConsoleReturn::to(address);
            assert_eq!(next.0, expected, "{address}");
            let header = next.header(true);
            let sent = header.split("; ").next().unwrap_or_default();
            assert_eq!(ConsoleReturn::find([sent], true), Some(next), "{header}");
        }
        assert_eq!(
            ConsoleReturn::find(["portolan-next=https://evil.example/"], false),
            Some(ConsoleReturn::to("/ui/"))
        );
        assert_eq!(ConsoleReturn::find(["portolan-next="], false), None);
    }
}
