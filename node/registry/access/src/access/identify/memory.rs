//! What this node remembers about credentials. It knows them by a keyed hash only, and forgets the oldest ones.

use lru::LruCache;
use parking_lot::Mutex;
use portolan_auth::{Credentials, Identity};
use portolan_meta::id::PrincipalId;
use ring::hmac;
use ring::rand::{self, SystemRandom};
use siphasher::sip128::SipHasher24;
use std::num::NonZeroUsize;
use std::sync::Arc;

/// Number of remembered credentials and headers. Most clients need one of each.
const ENTRIES: NonZeroUsize = NonZeroUsize::new(20_000).expect("not zero");
/// Number of different credentials whose check can run at the same time without repetitions.
const CHECKS: NonZeroUsize = NonZeroUsize::new(1_000).expect("not zero");

/// What a client shows.
#[derive(Clone, Copy)]
pub(crate) enum ShownProof<'a> {
    Credentials(&'a Credentials),
    /// The names in a verified client certificate.
    Certificate(&'a [String]),
}

/// Names credentials. Only this process can compute the hash.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct CredentialKey([u8; 32]);

impl CredentialKey {
    /// A part of the hash, which distinguishes credentials well enough to count them.
    pub(crate) fn fingerprint(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}

/// The result of a check of a password, which takes long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PasswordCheck {
    /// Id and epoch of the user that had the name. The result counts for these only.
    pub(crate) user: Option<(PrincipalId, u64)>,
    /// The only revision of the rows for which the result counts. `None`: it counts for all.
    pub(crate) revision: Option<u64>,
    pub(crate) answer: PasswordAnswer,
    /// Time of the answer.
    pub(crate) at_ms: u64,
    /// Time until which the node does not check the password again.
    pub(crate) until_ms: u64,
}

impl PasswordCheck {
    /// Whether the node need not check the password again.
    pub(crate) fn counts(&self, revision: u64, now_ms: u64) -> bool {
        now_ms < self.until_ms && self.revision.is_none_or(|known| known == revision)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PasswordAnswer {
    Wrong,
    /// It is the password of the user in this cluster.
    Right,
    /// A directory has accepted it.
    SignedIn {
        principal: PrincipalId,
        provider: String,
    },
}

#[derive(Default)]
struct RememberedCredentials {
    identity: Option<KnownIdentity>,
    /// The key with which the token is signed.
    signer: Option<[u8; 32]>,
    password: Option<PasswordCheck>,
}

#[derive(Clone)]
struct KnownIdentity {
    identity: Arc<Identity>,
    revision: u64,
    until_ms: u64,
}

pub(crate) struct CredentialMemory {
    key: hmac::Key,
    /// For headers, which are hashed for each request.
    header_hasher: SipHasher24,
    entries: Mutex<LruCache<CredentialKey, RememberedCredentials>>,
    checks: Mutex<LruCache<CredentialKey, Arc<tokio::sync::Mutex<()>>>>,
}

impl CredentialMemory {
    pub(crate) fn new() -> Self {
        let random = SystemRandom::new();
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &random);
        let header_key = rand::generate::<[u8; 16]>(&random);
        Self {
            key: key.expect("the operating system provides random bytes"),
            header_hasher: SipHasher24::new_with_key(&header_key.expect("as for the first key").expose()),
            entries: Mutex::new(LruCache::sparse(ENTRIES)),
            checks: Mutex::new(LruCache::sparse(CHECKS)),
        }
    }

    pub(crate) fn key(&self, shown: ShownProof<'_>) -> CredentialKey {
        match shown {
            ShownProof::Certificate(names) => self.hash(0, &names.iter().map(String::as_bytes).collect::<Vec<_>>()),
            ShownProof::Credentials(Credentials::None) => self.hash(1, &[]),
            ShownProof::Credentials(Credentials::Secret(secret)) => {
                let (principal, number) = (secret.principal.0.to_be_bytes(), secret.number.to_be_bytes());
                self.hash(2, &[&principal, &number, &secret.hash()])
            }
            ShownProof::Credentials(Credentials::Password { name, password }) => {
                self.hash(3, &[name.as_bytes(), password.as_bytes()])
            }
            ShownProof::Credentials(Credentials::Token { name, token }) => {
                self.hash(4, &[name.as_deref().unwrap_or_default().as_bytes(), token.as_bytes()])
            }
            ShownProof::Credentials(Credentials::Other(text)) => self.hash(5, &[text.as_bytes()]),
        }
    }

    /// The key of a whole `Authorization` header. `SipHash` is a MAC with 128 bits, and several times faster than HMAC.
    pub(crate) fn header_key(&self, header: &str) -> CredentialKey {
        let mut key = [0; 32];
        key[..16].copy_from_slice(&self.header_hasher.hash(header.as_bytes()).as_bytes());
        CredentialKey(key)
    }

    fn hash(&self, kind: u8, texts: &[&[u8]]) -> CredentialKey {
        let mut hash = hmac::Context::with_key(&self.key);
        hash.update(&[kind]);
        // The lengths keep different texts from having the same hash.
        for text in texts {
            hash.update(&text.len().to_be_bytes());
            hash.update(text);
        }
        let mut key = [0; 32];
        key.copy_from_slice(hash.sign().as_ref());
        CredentialKey(key)
    }

    /// The identity behind credentials, if no row has changed since, and nothing has ended.
    pub(crate) fn identity(&self, key: &CredentialKey, revision: u64, now_ms: u64) -> Option<Arc<Identity>> {
        let mut entries = self.entries.lock();
        let known = entries.get(key)?.identity.as_ref()?;
        (known.revision == revision && now_ms < known.until_ms).then(|| Arc::clone(&known.identity))
    }

    /// Remembers the identity behind valid credentials.
    pub(crate) fn remember_identity(
        &self,
        key: CredentialKey,
        identity: &Arc<Identity>,
        (revision, until_ms): (u64, u64),
    ) {
        let known = KnownIdentity { identity: Arc::clone(identity), revision, until_ms };
        self.update(key, |entry| entry.identity = Some(known));
    }

    /// Remembers that a header has these credentials, if the identity behind them is known.
    pub(crate) fn remember_header(&self, header: CredentialKey, credentials: &CredentialKey) {
        let known = self.entries.lock().get(credentials).and_then(|entry| entry.identity.clone());
        if known.is_some() {
            self.update(header, |entry| entry.identity = known);
        }
    }

    /// Stands for an unknown name in the audit log: people type passwords into the wrong field.
    pub(crate) fn pseudonym(&self, name: &str) -> String {
        let hash = hmac::sign(&self.key, name.as_bytes());
        let number = hash.as_ref().iter().take(4).fold(0_u32, |number, byte| number << 8 | u32::from(*byte));
        format!("unknown:{number:08x}")
    }

    /// Whether the token is signed with this key, as far as the node remembers.
    pub(crate) fn is_signed_by(&self, key: &CredentialKey, signer: &[u8; 32]) -> bool {
        self.entries.lock().get(key).is_some_and(|entry| entry.signer.as_ref() == Some(signer))
    }

    pub(crate) fn remember_signer(&self, key: CredentialKey, signer: [u8; 32]) {
        self.update(key, |entry| entry.signer = Some(signer));
    }

    /// The last check of a password for this user.
    pub(crate) fn password(&self, key: &CredentialKey, user: Option<(PrincipalId, u64)>) -> Option<PasswordCheck> {
        self.entries.lock().get(key)?.password.clone().filter(|check| check.user == user)
    }

    pub(crate) fn remember_password(&self, key: CredentialKey, check: PasswordCheck) {
        self.update(key, |entry| entry.password = Some(check));
    }

    /// The request that holds the lock may check these credentials. Others wait for the result instead of repeating the
    /// check.
    pub(crate) fn check_lock(&self, key: CredentialKey) -> Arc<tokio::sync::Mutex<()>> {
        Arc::clone(self.checks.lock().get_or_insert(key, Arc::default))
    }

    fn update(&self, key: CredentialKey, change: impl FnOnce(&mut RememberedCredentials)) {
        change(self.entries.lock().get_or_insert_mut(key, RememberedCredentials::default));
    }
}

#[cfg(test)]
mod tests {
    use super::{CredentialMemory, PasswordAnswer, PasswordCheck, ShownProof};
    use portolan_auth::{Credentials, Identity};
    use std::sync::Arc;

    fn password(name: &str, password: &str) -> Credentials {
        Credentials::Password { name: name.to_owned(), password: password.to_owned().into() }
    }

    #[test]
    fn different_credentials_have_different_keys() {
        let memory = CredentialMemory::new();
        let token = |name: Option<&str>| Credentials::Token { name: name.map(str::to_owned), token: "x".to_owned() };
        let names = ["a".to_owned(), "b".to_owned()];
        let all = [
            Credentials::None,
            password("a", "bc"),
            password("ab", "c"),
            token(None),
            token(Some("a")),
            Credentials::Other("x".to_owned()),
        ];
        let shown = all.iter().map(ShownProof::Credentials);
        let certificates = [ShownProof::Certificate(&names), ShownProof::Certificate(&names[..1])];
        let keys: Vec<_> = shown.chain(certificates).map(|shown| memory.key(shown)).collect();
        for (position, key) in keys.iter().enumerate() {
            assert!(!keys[..position].contains(key), "credentials {position}");
        }
        assert!(memory.key(ShownProof::Credentials(&password("a", "bc"))) == keys[1]);
        assert!(CredentialMemory::new().key(ShownProof::Credentials(&all[1])) != keys[1], "the hash has a key");
    }

    #[test]
    fn the_key_of_a_header_depends_on_its_text_and_on_the_process() {
        let memory = CredentialMemory::new();
        assert!(memory.header_key("Bearer a") == memory.header_key("Bearer a"));
        assert!(memory.header_key("Bearer a") != memory.header_key("Bearer b"));
        assert!(memory.header_key("Bearer a") != CredentialMemory::new().header_key("Bearer a"));
    }

    #[test]
    fn an_identity_counts_for_one_revision_and_until_its_end() {
        let (memory, alice) = (CredentialMemory::new(), password("alice", "x"));
        let key = memory.key(ShownProof::Credentials(&alice));
        memory.remember_identity(key, &Arc::new(Identity::anonymous()), (5, 100));
        let header = memory.header_key("Basic YWxpY2U6eA==");
        memory.remember_header(header, &memory.key(ShownProof::Credentials(&password("alice", "wrong"))));
        assert!(memory.identity(&header, 5, 99).is_none(), "nobody has shown these credentials");
        memory.remember_header(header, &key);
        for (revision, now_ms, is_known) in [(5, 99, true), (5, 100, false), (6, 99, false)] {
            for key in [&key, &header] {
                assert_eq!(memory.identity(key, revision, now_ms).is_some(), is_known, "{revision} {now_ms}");
            }
        }
    }

    #[test]
    fn a_wrong_password_counts_as_such_until_a_row_changes() {
        let check =
            |revision| PasswordCheck { user: None, revision, answer: PasswordAnswer::Wrong, at_ms: 0, until_ms: 100 };
        for (known, revision, now_ms, expected) in
            [(Some(5), 5, 99, true), (Some(5), 6, 99, false), (Some(5), 5, 100, false), (None, 6, 99, true)]
        {
            assert_eq!(check(known).counts(revision, now_ms), expected, "{known:?} {revision} {now_ms}");
        }
    }

    #[test]
    fn a_pseudonym_does_not_reveal_the_name() {
        let (memory, other) = (CredentialMemory::new(), CredentialMemory::new());
        let pseudonym = memory.pseudonym("correct horse");
        assert_eq!(pseudonym.len(), "unknown:01234567".len(), "{pseudonym}");
        assert_eq!(pseudonym, memory.pseudonym("correct horse"));
        assert_ne!(pseudonym, memory.pseudonym("correct hors"));
        assert_ne!(pseudonym, other.pseudonym("correct horse"), "the hash has a key");
    }
}
