//! The name and the addresses of this machine.

use portolan_trust::is_host;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use url::{Host, Url};

/// A port for questions about addresses. The kernel ignores it.
const ANY_PORT: u16 = 7_000;

/// The host name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Whether only clients on the same machine can use this URL, or `host:port`.
pub fn is_loopback(address: &str) -> bool {
    let url = if address.contains("://") { Url::parse(address) } else { Url::parse(&format!("http://{address}")) };
    url.is_ok_and(|url| match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        Some(Host::Domain(name)) => name == "localhost",
        None => false,
    })
}

/// The address at which commands reach a port without TLS. Beyond loopback, they use plain HTTP only after `http://`.
pub fn plain_server(address: SocketAddr) -> String {
    if address.ip().is_loopback() { address.to_string() } else { format!("http://{address}") }
}

/// Whether an address belongs to this machine: the kernel then chooses it as the source, too.
pub fn is_own_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback() || source_address(SocketAddr::new(address, ANY_PORT)) == Some(address)
}

/// Whether `host`, a name or an address, leads clients on this machine to a port that listens on this address. A name
/// of the registry does not count, because it may be that of a load balancer.
pub(crate) fn leads_to(host: &str, listen: IpAddr) -> bool {
    let is_everywhere = listen.is_unspecified();
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical() == listen || (is_everywhere && is_own_address(address)),
        Err(_) if host.eq_ignore_ascii_case("localhost") => is_everywhere || listen.is_loopback(),
        Err(_) => is_everywhere && host.eq_ignore_ascii_case(&host_name()),
    }
}

/// The address from which this machine would send to `target`, as the kernel chooses it. This sends no packet.
pub fn source_address(target: SocketAddr) -> Option<IpAddr> {
    let unspecified: IpAddr = match target {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The address of this machine in the networks outside. The targets are reserved for documentation.
pub fn outside_address() -> Option<IpAddr> {
    let targets: [IpAddr; 2] =
        [Ipv4Addr::new(192, 0, 2, 1).into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into()];
    let mut sources = targets.into_iter().filter_map(|target| source_address(SocketAddr::new(target, ANY_PORT)));
    sources.find(|source| !source.is_loopback())
}

/// Names and addresses for the certificate with which this machine serves clients: `further` ones, and its own.
/// `peer_address` is its address for other nodes, and `public` that on which it listens for clients.
pub fn server_names(further: &[String], peer_address: &str, public: IpAddr) -> Vec<String> {
    let host = host_name().to_ascii_lowercase();
    let peer = peer_address.rsplit_once(':').map_or(peer_address, |(host, _)| host).trim_matches(['[', ']']);
    let public = Some(public).filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string());
    let own = [host.as_str(), peer, "localhost", "127.0.0.1", "::1"].into_iter().chain(public.as_deref());
    let own = own.filter(|name| is_host(name));
    // Sorted, because each name may be there only once.
    let names: BTreeSet<&str> = further.iter().map(String::as_str).chain(own).collect();
    names.into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{host_name, is_own_address, leads_to};

    #[test]
    fn only_addresses_of_this_machine_are_its_own() {
        for (address, expected) in [
            ("127.0.0.1", true),
            ("127.8.9.10", true),
            ("::1", true),
            ("::ffff:127.0.0.1", true),
            ("192.0.2.1", false),
            ("2001:db8::1", false),
        ] {
            assert_eq!(is_own_address(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn a_port_is_reached_at_all_of_its_addresses() {
        let machine = host_name();
        for (host, listen, expected) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("LocalHost", "127.0.0.1", true),
            ("[::1]", "127.0.0.1", false),
            (machine.as_str(), "10.0.0.7", false),
            ("10.0.0.7", "10.0.0.7", true),
            ("localhost", "10.0.0.7", false),
            ("127.0.1.1", "0.0.0.0", true),
            ("localhost", "::", true),
            (machine.as_str(), "0.0.0.0", true),
            ("192.0.2.1", "0.0.0.0", false),
            ("registry.example.org", "0.0.0.0", false),
        ] {
            assert_eq!(leads_to(host, listen.parse().unwrap()), expected, "{host} {listen}");
        }
    }
}
