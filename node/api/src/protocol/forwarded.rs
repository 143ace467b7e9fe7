//! The headers in which proxies report the address, the scheme and the host of a client.

use crate::protocol::proxy_network::ProxyNetwork;
use http::header::FORWARDED;
use http::{HeaderMap, HeaderName};
use std::net::{IpAddr, SocketAddr};

pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

pub(crate) fn is_trusted(trusted: &[ProxyNetwork], address: &IpAddr) -> bool {
    trusted.iter().any(|network| network.contains(address))
}

/// The address of the client behind trusted proxies: the last one in the header that is not a trusted proxy, or the
/// first one if all are. A client can forge every address before it.
///
/// `X-Forwarded-For` takes precedence over `Forwarded`. Nearly all proxies maintain it, and a proxy that maintains only
/// one of the two forwards the other as the client sent it.
pub(crate) fn forwarded_for(peer: IpAddr, headers: &HeaderMap, trusted: &[ProxyNetwork]) -> Option<IpAddr> {
    if !is_trusted(trusted, &peer) {
        return None;
    }
    let mut client = None;
    for hop in preferred_hops(headers).into_iter().rev() {
        // A hop without an address cannot be checked, so the addresses before it are not trusted.
        let Some(hop) = hop else { break };
        client = Some(hop);
        if !is_trusted(trusted, &hop) {
            break;
        }
    }
    client
}

/// The addresses that a sender names who is not a trusted proxy. Anybody can forge them, so they must never permit a
/// request. But they may refuse one: if the sender is a balancer, one of them is the address of the real client.
pub(crate) fn unverified_addresses(peer: IpAddr, headers: &HeaderMap, trusted: &[ProxyNetwork]) -> Vec<IpAddr> {
    if !is_trusted(trusted, &peer) {
        let all = [
            hops(headers, &X_FORWARDED_FOR, address),
            hops(headers, &FORWARDED, forwarded_element),
            hops(headers, &X_REAL_IP, address),
        ];
        return all.into_iter().flatten().flatten().collect();
    }

    // The first hop that is left is the client, as a trusted proxy has seen it.
    let is_proxy = |hop: &Option<IpAddr>| hop.is_some_and(|hop| is_trusted(trusted, &hop));
    preferred_hops(headers).into_iter().rev().skip_while(is_proxy).skip(1).flatten().collect()
}

fn preferred_hops(headers: &HeaderMap) -> Vec<Option<IpAddr>> {
    if headers.contains_key(X_FORWARDED_FOR) {
        hops(headers, &X_FORWARDED_FOR, address)
    } else {
        hops(headers, &FORWARDED, forwarded_element)
    }
}

/// The addresses in a header, beginning with that of the client. `None` is a hop without an address.
fn hops(headers: &HeaderMap, name: &HeaderName, parse: fn(&str) -> Option<IpAddr>) -> Vec<Option<IpAddr>> {
    // Invalid bytes from the client must not hide a line, because the proxy appends its address to the same one.
    let lines = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    lines.flat_map(|line| line.split(',').map(parse).collect::<Vec<_>>()).collect()
}

/// The `for` parameter of a `Forwarded` element.
fn forwarded_element(element: &str) -> Option<IpAddr> {
    address(parameter(element, "for")?)
}

/// A parameter of a `Forwarded` element (RFC 7239, section 4).
fn parameter<'a>(element: &'a str, wanted: &str) -> Option<&'a str> {
    let mut pairs = element.split(';').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
    Some(value.trim().trim_matches('"'))
}

/// The scheme and the host that the client has used, as the first proxy that names them reports. As for the address,
/// `X-Forwarded-*` takes precedence for each.
pub(crate) fn forwarded_origin(headers: &HeaderMap) -> [Option<&str>; 2] {
    let elements =
        |name| headers.get_all(name).iter().filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(','));
    [(X_FORWARDED_PROTO, "proto"), (X_FORWARDED_HOST, "host")].map(|(header, name)| {
        let standard = elements(FORWARDED).filter_map(|element| parameter(element, name));
        elements(header).map(str::trim).chain(standard).find(|value| !value.is_empty())
    })
}

/// Parses an address with or without a port, and IPv6 with or without brackets.
fn address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let plain = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let parsed = plain.parse().or_else(|_| text.parse::<SocketAddr>().map(|address| address.ip()));
    parsed.ok().map(|address: IpAddr| address.to_canonical())
}
