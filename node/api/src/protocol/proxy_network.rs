//! Addresses of trusted proxies in the configuration.

use ipnet::IpNet;
use portolan_units::network::without_leading_zeros;
use serde::Deserialize;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A network of proxies such as `10.0.0.0/8`, or the address of a single one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct ProxyNetwork(IpNet);

impl FromStr for ProxyNetwork {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let network = without_leading_zeros(text).parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).map_err(|_| format!("{text:?} is not a network such as \"10.0.0.0/8\" or an IP address"))
    }
}

impl TryFrom<String> for ProxyNetwork {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for ProxyNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ProxyNetwork {
    pub fn contains(&self, address: &IpAddr) -> bool {
        self.0.contains(address)
    }
}

#[cfg(test)]
mod tests {
    use super::ProxyNetwork;

    #[test]
    fn networks_and_single_addresses_are_valid() {
        for (text, valid) in [
            ("10.0.0.0/8", true),
            ("010.001.0.0/16", true),
            ("::1", true),
            ("10.0.0.0/33", false),
            ("proxy", false),
            ("", false),
        ] {
            assert_eq!(text.parse::<ProxyNetwork>().is_ok(), valid, "{text:?}");
        }
    }
}
