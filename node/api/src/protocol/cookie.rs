//! Cookies of pages in a browser. Scripts cannot read them, and other hosts never get them.

/// Prefix of the names with TLS. Browsers accept such a cookie only from this host itself, and send it to no other one.
const SECURE_PREFIX: &str = "__Host-";

/// A cookie, by its name on plain HTTP.
#[derive(Clone, Copy, Debug)]
pub struct BrowserCookie(pub &'static str);

impl BrowserCookie {
    /// The value of `Set-Cookie`. `is_secure`: the browser uses TLS. Without `max_age_s`, the browser removes the
    /// cookie when it is closed.
    pub fn set(self, is_secure: bool, value: &str, max_age_s: Option<u32>) -> String {
        let max_age = max_age_s.map(|seconds| format!("; Max-Age={seconds}")).unwrap_or_default();
        let secure = if is_secure { "; Secure" } else { "" };
        format!("{}={value}; Path=/{max_age}; HttpOnly; SameSite=Lax{secure}", self.name(is_secure))
    }

    /// The value of `Set-Cookie` that removes the cookie.
    pub fn removal(self, is_secure: bool) -> String {
        self.set(is_secure, "", Some(0))
    }

    /// Finds the value in the `Cookie` headers of a request.
    pub fn find<'a>(self, headers: impl IntoIterator<Item = &'a str>, is_secure: bool) -> Option<&'a str> {
        let name = self.name(is_secure);
        let mut pairs =
            headers.into_iter().flat_map(|header| header.split(';')).filter_map(|pair| pair.split_once('='));
        pairs.find(|(found, _)| found.trim() == name).map(|(_, value)| value.trim())
    }

    fn name(self, is_secure: bool) -> String {
        format!("{}{}", if is_secure { SECURE_PREFIX } else { "" }, self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::BrowserCookie;

    #[test]
    fn a_cookie_is_found_by_the_name_of_its_scheme() {
        let cookie = BrowserCookie("portolan-x");
        assert_eq!(cookie.set(false, "a.b", None), "portolan-x=a.b; Path=/; HttpOnly; SameSite=Lax");
        for is_secure in [false, true] {
            let header = cookie.set(is_secure, "a.b", Some(600));
            let sent = format!("theme=dark; {}; c=d", header.split(';').next().unwrap_or_default());
            assert_eq!(cookie.find(["x", sent.as_str()], is_secure), Some("a.b"), "{header}");
            assert_eq!(cookie.find([sent.as_str()], !is_secure), None, "the other scheme has another cookie");
        }
    }
}
