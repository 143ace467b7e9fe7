//! Finds the clients that a replacement of the CA would cut off.
//!
//! A client trusts one certificate: a CA that the cluster has had, or the root of a company. It accepts a node as long as
//! the chain of the current CA leads there.

use crate::certificate::{parse, system_time};
use std::time::SystemTime;
use x509_parser::extensions::ParsedExtension;

/// Maximum number of certificates that follow that of a node in its chain. Each replacement of the authority adds one.
pub(crate) const MAX_CHAIN: usize = 4;
/// Begin of the common name of each CA that a cluster generates.
pub(crate) const GENERATED_NAME: &str = "Portolan cluster ";

/// Why some clients would refuse the nodes after a replacement of the CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrustLoss {
    /// The path length of this CA of an operator permits no further CA below it.
    PathLength { authority: String },
    /// The path to the operator's root leads through an intermediate CA that nothing would renew.
    IntermediateExpires { root: String, at: SystemTime },
    /// The chain has no more room for the path to this CA.
    ChainFull { oldest: String },
    /// The new CA has no path to this root.
    OtherRoot { root: String },
}

/// A certificate in the chain of a CA.
pub(crate) struct ChainLink {
    pub(crate) subject: String,
    issuer: String,
    key: Vec<u8>,
    /// Identifies the key of the issuer; optional in X.509.
    issuer_key_id: Option<Vec<u8>>,
    pub(crate) path_length: Option<usize>,
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
}

impl ChainLink {
    /// Reads a PEM text. Omits certificates that cannot be read.
    fn read_all(chain: &str) -> Vec<Self> {
        let certificates = portolan_pem::certificates(chain.as_bytes()).unwrap_or_default();
        certificates.iter().filter_map(|der| Self::read(der)).collect()
    }

    fn read(der: &[u8]) -> Option<Self> {
        let certificate = parse(der).ok()?;
        let issuer_key_id = certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(issuer) => Some(issuer.key_identifier.as_ref()?.0.to_vec()),
            _ => None,
        });
        let constraints = certificate.basic_constraints().ok().flatten();
        Some(Self {
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            key: certificate.public_key().raw.to_vec(),
            issuer_key_id,
            path_length: constraints.and_then(|found| found.value.path_len_constraint?.try_into().ok()),
            not_before: system_time(certificate.validity().not_before.timestamp()),
            not_after: system_time(certificate.validity().not_after.timestamp()),
        })
    }

    fn is_root(&self) -> bool {
        self.subject == self.issuer
    }

    fn is_generated(&self) -> bool {
        self.subject.strip_prefix("CN=").is_some_and(|name| name.starts_with(GENERATED_NAME))
    }

    /// A root that got a new key may have kept its name.
    fn has_issuer_of(&self, other: &Self) -> bool {
        let is_same_key = match (&self.issuer_key_id, &other.issuer_key_id) {
            _ if self.is_root() && other.is_root() => self.key == other.key,
            (Some(own), Some(other)) => own == other,
            _ => true,
        };
        self.issuer == other.issuer && is_same_key
    }
}

/// The certificates from the first one of a chain toward its root. The file of an operator may have any order.
pub(crate) fn path_to_root(chain: &str) -> Vec<ChainLink> {
    let mut rest = ChainLink::read_all(chain);
    let mut path = Vec::new();
    let mut next = (!rest.is_empty()).then_some(0);
    while let Some(position) = next {
        let link = rest.remove(position);
        next = rest.iter().position(|above| !link.is_root() && above.subject == link.issuer);
        path.push(link);
    }
    path
}

/// Whether a cluster has generated the first CA in this PEM text, and not an operator.
#[must_use]
pub fn is_generated(certificates: &str) -> bool {
    ChainLink::read_all(certificates).first().is_some_and(ChainLink::is_generated)
}

/// Whether a PEM text has a root certificate, and not only intermediate ones.
#[must_use]
pub fn has_root(certificates: &str) -> bool {
    ChainLink::read_all(certificates).iter().any(ChainLink::is_root)
}

/// The loss if the CA with this chain signs a generated successor.
#[must_use]
pub fn loss_by_successor(chain: &str, now: SystemTime) -> Option<TrustLoss> {
    let path = path_to_root(chain);
    let current = path.first()?;
    // The clients behind an expired certificate or an exceeded path length are cut off already.
    let is_usable = |(below, link): &(usize, &ChainLink)| {
        now <= link.not_after && link.path_length.is_none_or(|limit| *below <= limit)
    };
    let mut usable = path.iter().enumerate().take_while(is_usable);

    if let Some((_, full)) = usable.clone().find(|(below, link)| link.path_length == Some(*below)) {
        return Some(TrustLoss::PathLength { authority: full.subject.clone() });
    }
    if !current.is_generated() && !current.is_root() {
        return Some(TrustLoss::IntermediateExpires { root: path.last()?.issuer.clone(), at: current.not_after });
    }

    // Clients have their own copy of a root.
    let (_, dropped) = usable.nth(MAX_CHAIN - 1).filter(|(_, link)| !link.is_root())?;
    Some(TrustLoss::ChainFull { oldest: dropped.issuer.clone() })
}

/// The loss if the CA of an operator with the chain `next` replaces that with `chain`.
#[must_use]
pub fn loss_by_import(chain: &str, next: &str) -> Option<TrustLoss> {
    let path = path_to_root(chain);
    let next = path_to_root(next);
    let root = &path.last()?.issuer;
    let is_signed_by_root = |link: &&ChainLink| link.issuer == *root;

    let mut signed = next.iter().filter(is_signed_by_root).peekable();
    let is_kept = signed.peek().is_some()
        && signed.all(|new| path.iter().filter(is_signed_by_root).all(|old| new.has_issuer_of(old)));
    (!is_kept).then(|| TrustLoss::OtherRoot { root: root.clone() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{TrustLoss, has_root, is_generated, loss_by_import, loss_by_successor};
    use crate::key::generate_key_pair;
    use crate::{Authority, certified_keys};
    use rcgen::BasicConstraints::{self, Constrained, Unconstrained};
    use rcgen::{CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
    use std::time::SystemTime;

    type CompanyCa = CertifiedIssuer<'static, KeyPair>;

    fn year(year: i32) -> SystemTime {
        date_time_ymd(year, 1, 1).into()
    }

    /// A CA that expires in 2030.
    fn ca(name: &str, limit: BasicConstraints, above: Option<&CompanyCa>) -> CompanyCa {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(limit);
        params.use_authority_key_identifier_extension = true;
        params.not_after = date_time_ymd(2030, 1, 1);
        let key = generate_key_pair().unwrap();
        match above {
            Some(above) => CertifiedIssuer::signed_by(params, key, above).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    #[test]
    fn the_fifth_successor_cuts_off_the_clients_of_the_first_ca() {
        let mut authority = Authority::create("c", year(2027)).unwrap();
        let oldest = format!("CN=Portolan cluster c {:.8}", authority.fingerprint().to_string());
        for _ in 0..4 {
            assert_eq!(loss_by_successor(authority.chain(), year(2027)), None);
            authority = authority.successor("c", year(2027)).unwrap();
        }

        assert!(is_generated(authority.certificate()) && has_root(authority.certificate()));
        assert_eq!(loss_by_successor(authority.chain(), year(2027)), Some(TrustLoss::ChainFull { oldest }));
    }

    #[test]
    fn a_successor_leaves_the_root_of_a_company_at_once_or_at_a_known_date() {
        let exceeded = |name: &str| TrustLoss::PathLength { authority: format!("CN={name}") };
        for (of_root, own, expected) in [
            (Unconstrained, Constrained(0), exceeded("issuing")),
            (Constrained(1), Unconstrained, exceeded("root")),
            (Constrained(2), Constrained(1), TrustLoss::IntermediateExpires { root: "CN=root".into(), at: year(2030) }),
        ] {
            let root = ca("root", of_root, None);
            let issuing = ca("issuing", own, Some(&root)).pem();
            assert!(!is_generated(&issuing) && !has_root(&issuing));
            assert_eq!(loss_by_successor(&(issuing + &root.pem()), year(2027)), Some(expected));
        }
    }

    #[test]
    fn a_ca_beyond_the_path_length_of_its_issuer_is_not_valid() {
        for (limit, is_valid) in [(0, false), (1, true)] {
            let root = ca("root", Constrained(limit), None);
            let issuing = ca("issuing", Constrained(0), Some(&root));
            let authority = Authority::of_operator(&(issuing.pem() + &root.pem()), &issuing.key().serialize_pem());
            assert_eq!(authority.unwrap().check_validity(year(2027)).is_ok(), is_valid);
        }
    }

    #[test]
    fn an_expired_ca_is_not_valid_and_leaves_the_chain() {
        let issuing = ca("issuing", Unconstrained, Some(&ca("root", Unconstrained, None)));
        let authority = Authority::of_operator(&issuing.pem(), &issuing.key().serialize_pem()).unwrap();

        for (now, is_valid, certificates) in [(year(2029), true, 2), (year(2031), false, 1)] {
            assert_eq!(authority.check_validity(now).is_ok(), is_valid);
            let next = authority.successor("c", now).unwrap();
            assert_eq!(certified_keys(next.chain().as_bytes()).len(), certificates);
        }
    }

    #[test]
    fn an_imported_ca_needs_a_path_to_the_same_root() {
        let [root, namesake] = [(); 2].map(|()| ca("root", Unconstrained, None));
        let policy = ca("policy", Unconstrained, Some(&root));
        let below = |above| ca("issuing", Constrained(0), Some(above)).pem();
        let current = below(&policy) + &root.pem() + &policy.pem();

        for (case, next, is_kept) in [
            ("the same path", below(&policy) + &policy.pem(), true),
            ("a shorter path", below(&root), true),
            ("a certificate of the path is missing", below(&policy) + &root.pem(), false),
            ("another root with the same name", below(&namesake), false),
        ] {
            assert_eq!(loss_by_import(&current, &next).is_none(), is_kept, "{case}");
        }
        assert!(loss_by_import(Authority::create("c", year(2027)).unwrap().chain(), &below(&root)).is_some());
    }
}
