//! The client of a request, for the log and for access control: its address, the proxy before it, and the user agent.

use crate::protocol::forwarded::{X_FORWARDED_FOR, forwarded_for, is_trusted, unverified_addresses};
use crate::protocol::proxy_network::ProxyNetwork;
use crate::server::serve::{ClientNames, RemoteAddress};
use axum::extract::Request;
use http::HeaderValue;
use http::header::{FORWARDED, USER_AGENT};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Longest part of a user agent that is logged, in characters.
const LONGEST_AGENT: usize = 256;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ClientInfo {
    /// Remote address of the connection.
    pub address: Option<SocketAddr>,
    /// Address of the client according to a trusted proxy.
    pub forwarded_for: Option<IpAddr>,
    /// Addresses of the client according to others. A secret with networks has to work from these too.
    pub(crate) unverified: Vec<IpAddr>,
    pub user_agent: Option<String>,
    /// Whether the connection comes from a trusted proxy.
    pub is_behind_proxy: bool,
    /// Whether a proxy has forwarded the request, trusted or not.
    pub(crate) is_forwarded: bool,
    /// Names in the verified certificate of the client. `None` if the connection is that of a proxy, which may have a
    /// certificate of its own.
    pub certificate: Option<Arc<[String]>>,
}

impl ClientInfo {
    pub(crate) fn of(request: &Request, trusted: &[ProxyNetwork]) -> Self {
        let peer = request.extensions().get::<RemoteAddress>().map(|peer| peer.0);
        let address = peer.map(|peer| SocketAddr::new(peer.ip().to_canonical(), peer.port()));
        let is_behind_proxy = address.is_some_and(|address| is_trusted(trusted, &address.ip()));
        let is_forwarded = [X_FORWARDED_FOR, FORWARDED].iter().any(|name| request.headers().contains_key(name));
        let names = request.extensions().get::<ClientNames>().filter(|_| !is_behind_proxy && !is_forwarded);
        let unverified = address.map(|address| unverified_addresses(address.ip(), request.headers(), trusted));
        Self {
            address,
            unverified: unverified.unwrap_or_default(),
            forwarded_for: address.and_then(|address| forwarded_for(address.ip(), request.headers(), trusted)),
            user_agent: request.headers().get(USER_AGENT).map(logged_agent),
            is_behind_proxy,
            is_forwarded,
            certificate: names.map(|names| Arc::clone(&names.0)),
        }
    }

    /// Address that the connection comes from.
    pub fn connection(&self) -> Option<IpAddr> {
        self.address.map(|address| address.ip())
    }

    /// Address of the client: the one that a trusted proxy reports, otherwise that of the connection.
    pub fn ip(&self) -> Option<IpAddr> {
        self.forwarded_for.or_else(|| self.connection())
    }
}

fn logged_agent(agent: &HeaderValue) -> String {
    let agent = String::from_utf8_lossy(agent.as_bytes());
    // Nearly all are short, and copied as a whole.
    if agent.len() <= LONGEST_AGENT { agent.into_owned() } else { agent.chars().take(LONGEST_AGENT).collect() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::ClientInfo;
    use crate::protocol::proxy_network::ProxyNetwork;
    use crate::server::serve::{ClientNames, RemoteAddress};
    use axum::body::Body;
    use http::Request;

    fn networks(list: &[&str]) -> Vec<ProxyNetwork> {
        list.iter().map(|network| network.parse().unwrap()).collect()
    }

    fn forwarded(peer: &str, headers: &[(&str, &str)]) -> String {
        let request =
            headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, value.as_bytes()));
        let mut request = request.body(Body::empty()).unwrap();
        request.extensions_mut().insert(RemoteAddress(peer.parse().unwrap()));
        let client = ClientInfo::of(&request, &networks(&["10.0.0.0/8", "192.0.2.7", "2001:db8::/32"]));
        assert_eq!(client.address.unwrap().to_string(), peer.replace("::ffff:", "").replace("[10.0.0.1]", "10.0.0.1"));
        client.forwarded_for.map(|address| address.to_string()).unwrap_or_default()
    }

    #[test]
    fn only_addresses_from_trusted_proxies_are_used() {
        const XFF: &str = "X-Forwarded-For";
        for (peer, headers, expected) in [
            ("10.0.0.1:9", &[(XFF, "203.0.113.5")][..], "203.0.113.5"),
            ("203.0.113.9:9", &[(XFF, "203.0.113.5")], ""),
            ("10.0.0.1:9", &[], ""),
            // The client forged the first address.
            ("10.0.0.1:9", &[(XFF, "1.1.1.1, 203.0.113.5, 192.0.2.7")], "203.0.113.5"),
            ("10.0.0.1:9", &[(XFF, "1.1.1.1"), (XFF, "203.0.113.5,10.1.1.1")], "203.0.113.5"),
            ("10.0.0.1:9", &[(XFF, "10.2.2.2, 10.1.1.1")], "10.2.2.2"),
            ("10.0.0.1:9", &[(XFF, "203.0.113.5, unknown, 10.1.1.1")], "10.1.1.1"),
            ("10.0.0.1:9", &[(XFF, "203.0.113.5:4711")], "203.0.113.5"),
            ("[::ffff:10.0.0.1]:9", &[(XFF, "203.0.113.5")], "203.0.113.5"),
            ("10.0.0.1:9", &[("Forwarded", "for=1.1.1.1, For=\"[2001:db9::1]:4711\";proto=https")], "2001:db9::1"),
            ("10.0.0.1:9", &[("Forwarded", "proto=https;for=203.0.113.5, for=192.0.2.7")], "203.0.113.5"),
            ("10.0.0.1:9", &[("Forwarded", "for=1.1.1.1"), (XFF, "203.0.113.5")], "203.0.113.5"),
            ("10.0.0.1:9", &[("Forwarded", "for=_hidden")], ""),
            ("10.0.0.1:9", &[("Forwarded", "for=1.1.1.1"), (XFF, "\u{ff}, 203.0.113.5")], "203.0.113.5"),
            ("10.0.0.1:9", &[("Forwarded", "for=1.1.1.1"), (XFF, "")], ""),
        ] {
            assert_eq!(forwarded(peer, headers), expected, "{peer} {headers:?}");
        }
    }

    #[test]
    fn a_long_user_agent_is_truncated() {
        let request = Request::builder().header("User-Agent", "x".repeat(5000)).body(Body::empty()).unwrap();
        assert_eq!(ClientInfo::of(&request, &[]).user_agent.unwrap().len(), 256);
    }

    #[test]
    fn the_certificate_of_a_proxy_does_not_count_for_its_clients() {
        for (peer, header, expected) in [
            ("203.0.113.9:9", None, true),
            ("203.0.113.9:9", Some("X-Forwarded-For"), false),
            ("203.0.113.9:9", Some("Forwarded"), false),
            ("10.0.0.1:9", None, false),
        ] {
            let request = header.into_iter().fold(Request::builder(), |request, name| request.header(name, "for=x"));
            let mut request = request.body(Body::empty()).unwrap();
            request.extensions_mut().insert(RemoteAddress(peer.parse().unwrap()));
            request.extensions_mut().insert(ClientNames(["ci.example.org".to_owned()].into()));
            let client = ClientInfo::of(&request, &networks(&["10.0.0.0/8"]));
            assert_eq!(client.certificate.is_some(), expected, "{peer} {header:?}");
            assert_eq!(client.is_forwarded, header.is_some(), "{peer} {header:?}");
        }
    }
}
