//! The algorithms of all TLS connections.
//!
//! They come from ring, which the node links anyway. rustls deprecates that provider, because it has no post-quantum
//! key exchange. The alternative, aws-lc, would be a second library for cryptography in each build and each package.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};

/// The provider for a client or a server. Pass it explicitly, because a process with two linked providers has no default.
#[must_use]
pub fn tls_provider() -> CryptoProvider {
    #[expect(deprecated, reason = "see the comment of the crate")]
    let defaults = ring::default_provider();

    // A client sends a key only for the first group. The default begins with P-384, which is the slowest one, and costs
    // a further round trip at servers that lack it.
    CryptoProvider { kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1], ..defaults }
}

#[cfg(test)]
mod tests {
    use super::tls_provider;
    use rustls::NamedGroup;

    #[test]
    fn a_handshake_begins_with_x25519() {
        let groups: Vec<NamedGroup> = tls_provider().kx_groups.iter().map(|group| group.name()).collect();

        assert_eq!(groups, [NamedGroup::X25519, NamedGroup::secp256r1, NamedGroup::secp384r1]);
    }
}
