//! Networks from which a secret works.

use ipnet::IpNet;
use portolan_units::network::without_leading_zeros;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Length of the prefix `::ffff:0:0/96`, below which are the IPv6 forms of IPv4 addresses.
const MAPPED_BITS: u8 = 96;

/// A network of clients such as `10.0.0.0/8` or `2001:db8::/32`. A single address is one, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SourceNetwork(IpNet);

/// The text is no [`SourceNetwork`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNetwork {
    /// It has another form.
    #[error("{0:?} is not a network such as 10.0.0.0/8 or 2001:db8::/32, or an IP address")]
    Form(String),
    /// It is an address with the length of its network, which is ambiguous.
    #[error("{text} is an address in the network {network}; give the network, or the address alone")]
    Address {
        text: String,
        /// The network that has the address.
        network: SourceNetwork,
    },
}

impl SourceNetwork {
    /// Whether the address belongs to the network.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for SourceNetwork {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let form = || InvalidNetwork::Form(text.to_owned());
        let network: IpNet = match text.parse::<IpAddr>() {
            Ok(address) => address.into(),
            Err(_) => without_leading_zeros(text).parse().map_err(|_| form())?,
        };
        let (address, plain) = (network.addr(), network.addr().to_canonical());
        // Nodes know clients with IPv4 by their IPv4 address only.
        let network = if address == plain {
            network
        } else {
            let length = network.prefix_len().checked_sub(MAPPED_BITS).ok_or_else(form)?;
            IpNet::new(plain, length).map_err(|_| form())?
        };
        if network == network.trunc() {
            Ok(Self(network))
        } else {
            Err(InvalidNetwork::Address { text: text.to_owned(), network: Self(network.trunc()) })
        }
    }
}

impl fmt::Display for SourceNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl TryFrom<String> for SourceNetwork {
    type Error = InvalidNetwork;

    fn try_from(text: String) -> Result<Self, InvalidNetwork> {
        text.parse()
    }
}

impl From<SourceNetwork> for String {
    fn from(network: SourceNetwork) -> Self {
        network.to_string()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::SourceNetwork;

    #[test]
    fn networks_and_addresses_are_parsed() {
        for (text, expected) in [
            ("10.0.0.0/8", Some("10.0.0.0/8")),
            ("010.001.000.000/16", Some("10.1.0.0/16")),
            ("203.0.113.7", Some("203.0.113.7/32")),
            ("0.0.0.0/0", Some("0.0.0.0/0")),
            ("2001:DB8::/32", Some("2001:db8::/32")),
            ("::1", Some("::1/128")),
            ("::ffff:10.0.0.7", Some("10.0.0.7/32")),
            ("::ffff:10.0.0.0/104", Some("10.0.0.0/8")),
            ("::ffff:0:0/64", None),
            ("10.0.0.7/8", None),
            ("10.0.0.0/33", None),
            ("10.0.0", None),
            ("10.0.0.0/8 ", None),
            ("eu-1", None),
            ("", None),
        ] {
            let found = text.parse::<SourceNetwork>().ok().map(|network| network.to_string());
            assert_eq!(found.as_deref(), expected, "{text:?}");
        }
        let error = "10.0.0.7/8".parse::<SourceNetwork>().unwrap_err().to_string();
        assert_eq!(error, "10.0.0.7/8 is an address in the network 10.0.0.0/8; give the network, or the address alone");
    }

    #[test]
    fn a_network_contains_its_addresses_in_both_forms() {
        for (network, address, expected) in [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "::ffff:10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/8", "a00::1", false),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("2001:db8::/32", "2001:db9::1", false),
            ("::/0", "10.0.0.1", false),
        ] {
            let network: SourceNetwork = network.parse().unwrap();
            assert_eq!(network.contains(address.parse().unwrap()), expected, "{network} {address}");
        }
    }
}
