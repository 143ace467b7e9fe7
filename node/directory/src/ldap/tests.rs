#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{DirectoryError, LdapDirectory, LdapUser, Person};
use crate::AccountState::{Active, NotFound};
use bytes::BytesMut;
use ldap3::asn1::{ASNTag, PL, StructureTag, TagClass, parse_tag, write};
use ldap3::parse_filter;
use portolan_meta::row::{LdapRow, LdapSearch};
use portolan_tls::tls_provider;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

/// An entry: its DN, and its attributes.
type Entry = (&'static str, &'static [(&'static str, &'static str)]);

/// What the directory knows.
struct Known {
    /// DNs with their passwords.
    passwords: &'static [(&'static str, &'static str)],
    /// Filters with the entries that match.
    entries: &'static [(&'static str, &'static [Entry])],
}

/// A directory on loopback. It stops when it is dropped.
struct TestDirectory {
    address: SocketAddr,
    /// DNs of the binds so far.
    binds: Arc<Mutex<Vec<String>>>,
    _task: JoinSet<()>,
}

impl TestDirectory {
    async fn start(known: Known) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let binds = Arc::<Mutex<Vec<String>>>::default();
        let (seen, mut task) = (Arc::clone(&binds), JoinSet::new());
        task.spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                serve(stream, &known, &seen).await;
            }
        });
        Self { address, binds, _task: task }
    }

    fn directory(&self) -> LdapDirectory {
        LdapDirectory::new(&row(&format!("ldap://{}", self.address))).unwrap()
    }
}

fn row(url: &str) -> LdapRow {
    LdapRow {
        url: url.to_owned(),
        ca: None,
        bind_dn: Some("cn=search".to_owned()),
        bind_password: Some("s3cret".to_owned()),
        users: LdapSearch { base: "ou=people".to_owned(), filter: "(uid={name})".to_owned() },
        groups: Some(LdapSearch { base: "ou=groups".to_owned(), filter: "(member={dn})".to_owned() }),
        name_attribute: "uid".to_owned(),
    }
}

const fn tag(class: TagClass, id: u64, payload: PL) -> StructureTag {
    StructureTag { class, id, payload }
}

fn text(text: &str) -> StructureTag {
    tag(TagClass::Universal, 4, PL::P(text.as_bytes().to_vec()))
}

fn sequence(id: u64, items: Vec<StructureTag>) -> StructureTag {
    tag(TagClass::Universal, id, PL::C(items))
}

/// The result of an operation (RFC 4511, section 4.1.9).
fn result(operation: u64, code: u8) -> StructureTag {
    let code = tag(TagClass::Universal, 10, PL::P(vec![code]));
    tag(TagClass::Application, operation, PL::C(vec![code, text(""), text("")]))
}

fn children(tag: StructureTag) -> Vec<StructureTag> {
    tag.expect_constructed().unwrap()
}

fn string(tag: &StructureTag) -> String {
    String::from_utf8(tag.clone().expect_primitive().unwrap()).unwrap()
}

/// Serves one connection.
async fn serve(mut stream: TcpStream, known: &Known, binds: &Mutex<Vec<String>>) {
    let mut received = Vec::new();
    loop {
        let parsed = parse_tag(&received).ok().map(|(rest, message)| (received.len() - rest.len(), message));
        let Some((length, message)) = parsed else {
            let mut part = [0; 4096];
            match stream.read(&mut part).await {
                Ok(0) | Err(_) => return,
                Ok(read) => received.extend_from_slice(&part[..read]),
            }
            continue;
        };
        received.drain(..length);
        let mut message = children(message);
        let (operation, id) = (message.remove(1), message.remove(0));
        let answers = match operation.id {
            0 => vec![bind(operation, known, binds)],
            3 => search(operation, known),
            _ => return,
        };
        let mut bytes = BytesMut::new();
        for answer in answers {
            write::encode_into(&mut bytes, sequence(16, vec![id.clone(), answer])).unwrap();
        }
        stream.write_all(&bytes).await.unwrap();
    }
}

fn bind(request: StructureTag, known: &Known, binds: &Mutex<Vec<String>>) -> StructureTag {
    let fields = children(request);
    let (dn, password) = (string(&fields[1]), string(&fields[2]));
    let is_right = known.passwords.contains(&(dn.as_str(), password.as_str()));
    binds.lock().unwrap().push(dn);
    result(1, if is_right { 0 } else { 49 })
}

fn search(request: StructureTag, known: &Known) -> Vec<StructureTag> {
    let fields = children(request);
    let matches = |filter: &str| parse_filter(filter).unwrap().into_structure() == fields[6];
    let found = known.entries.iter().find(|(filter, _)| matches(filter)).map_or(&[][..], |(_, entries)| *entries);
    let attribute = |(name, value): &(&str, &str)| sequence(16, vec![text(name), sequence(17, vec![text(value)])]);
    let entry = |(dn, attributes): &Entry| {
        let attributes = sequence(16, attributes.iter().map(attribute).collect());
        tag(TagClass::Application, 4, PL::C(vec![text(dn), attributes]))
    };
    found.iter().map(entry).chain([result(5, 0)]).collect()
}

const SEARCHER: (&str, &str) = ("cn=search", "s3cret");
const ALICE: Entry = ("uid=alice,ou=people", &[("uid", "alice"), ("entryUUID", "5-a")]);

fn alice(groups: &[&str]) -> Person {
    let groups = groups.iter().map(|group| (*group).to_owned()).collect();
    Person { subject: "entryUUID=5-a".to_owned(), name: "alice".to_owned(), groups }
}

#[tokio::test]
async fn only_the_right_password_of_an_active_account_signs_in() {
    let server = TestDirectory::start(Known {
        passwords: &[SEARCHER, ("uid=alice,ou=people", "right"), ("uid=bob,ou=people", "right")],
        entries: &[
            ("(uid=alice)", &[ALICE]),
            ("(&(uid=*)(entryUUID=5-a))", &[ALICE]),
            ("(uid=bob)", &[("uid=bob,ou=people", &[("uid", "bob"), ("userAccountControl", "514")])]),
            ("(uid=twin)", &[ALICE, ("uid=twin,ou=people", &[("uid", "twin")])]),
        ],
    })
    .await;
    let directory = server.directory();
    let name = |name: &str| LdapUser::Name(name.to_owned());
    for (user, password, expected) in [
        (name("alice"), "right", Some(alice(&[]))),
        (LdapUser::Subject("entryUUID=5-a".to_owned()), "right", Some(alice(&[]))),
        (name("alice"), "wrong", None),
        (name("bob"), "right", None),
        (name("eve"), "right", None),
        (name("*"), "right", None),
        (LdapUser::Subject("uid=alice".to_owned()), "right", None),
    ] {
        assert_eq!(directory.sign_in(user.clone(), password).await.as_ref(), Ok(&expected), "{user:?}");
    }
    let ambiguous = directory.sign_in(name("twin"), "right").await;
    assert!(matches!(&ambiguous, Err(DirectoryError::Refused(why)) if why.contains("several users")), "{ambiguous:?}");
    let before = server.binds.lock().unwrap().len();
    assert_eq!(directory.sign_in(name("alice"), "").await, Ok(None));
    assert_eq!(server.binds.lock().unwrap().len(), before, "an empty password would sign everybody in");
}

#[tokio::test]
async fn groups_in_groups_are_found_once() {
    let server = TestDirectory::start(Known {
        passwords: &[SEARCHER],
        entries: &[
            ("(&(uid=*)(entryUUID=5-a))", &[ALICE]),
            ("(member=uid=alice,ou=people)", &[("CN=Dev,ou=groups", &[]), ("cn=ops,ou=groups", &[])]),
            // Each contains the other one.
            (
                "(|(member=CN=Dev,ou=groups)(member=cn=ops,ou=groups))",
                &[("cn=all,ou=groups", &[]), ("cn=dev,ou=groups", &[])],
            ),
            ("(member=cn=all,ou=groups)", &[("CN=Dev,ou=groups", &[])]),
        ],
    })
    .await;
    let subjects = ["entryUUID=5-a", "entryUUID=6-b"].map(str::to_owned).to_vec();
    let people = server.directory().find(subjects, 0).await.unwrap();
    assert_eq!(people, [Active(alice(&["cn=all,ou=groups", "cn=dev,ou=groups", "cn=ops,ou=groups"])), NotFound]);
}

#[tokio::test]
async fn the_check_explains_wrong_settings() {
    const PASSWORDS: &[(&str, &str)] = &[SEARCHER];
    const USERS: &[(&str, &[Entry])] = &[("(uid=*)", &[ALICE])];
    for (passwords, entries, expected) in [
        (PASSWORDS, USERS, None),
        (&[], USERS, Some("cannot sign in as \"cn=search\": wrong DN or password")),
        (PASSWORDS, &[], Some("cn=search finds no user below \"ou=people\"")),
    ] {
        let server = TestDirectory::start(Known { passwords, entries }).await;
        let reason = server.directory().check().await.err().map(|error| error.to_string());
        match expected {
            None => assert_eq!(reason, None),
            Some(expected) => assert!(reason.as_ref().is_some_and(|text| text.starts_with(expected)), "{reason:?}"),
        }
    }
}

#[tokio::test]
async fn a_server_that_is_no_directory_does_no_harm() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = LdapDirectory::new(&row(&format!("ldap://{}", listener.local_addr().unwrap()))).unwrap();
    // The last one is a response to a bind without a result.
    let answers: [(&[u8], bool); 3] =
        [(b"", false), (b"HTTP/1.1 400 Bad Request\r\n\r\n", false), (b"\x30\x05\x02\x01\x01\x61\x00", true)];
    for (answer, is_malformed) in answers {
        let answering = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 512]).await;
            stream.write_all(answer).await.unwrap();
        };
        let (result, ()) = tokio::join!(directory.check(), answering);
        assert_eq!(matches!(result, Err(DirectoryError::Refused(_))), is_malformed, "{answer:?}: {result:?}");
    }
    drop(listener);
    assert!(matches!(directory.check().await, Err(DirectoryError::Unreachable(_))));
}

#[tokio::test]
async fn problems_with_the_certificate_have_a_remedy() {
    for (is_ca, is_trusted, expected) in [
        (IsCa::Ca(BasicConstraints::Unconstrained), false, "set it with `--ca-file`"),
        (IsCa::NoCa, false, "set it with `--ca-file`"),
        // The handshake succeeds.
        (IsCa::Ca(BasicConstraints::Unconstrained), true, ""),
    ] {
        let certificate = |name: &str, is_ca, key: &KeyPair| {
            let mut settings = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            settings.distinguished_name.push(DnType::CommonName, name);
            settings.is_ca = is_ca;
            settings.self_signed(key).unwrap()
        };
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let own = certificate("directory", is_ca, &key);
        let ca = if is_trusted { own.pem() } else { certificate("another CA", IsCa::NoCa, &key).pem() };
        let tls = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.der().clone()], key.into())
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("ldaps://{}", listener.local_addr().unwrap());
        let directory = LdapDirectory::new(&LdapRow { ca: Some(ca), ..row(&url) }).unwrap();
        let accepting = async {
            let (stream, _) = listener.accept().await.unwrap();
            TlsAcceptor::from(Arc::new(tls)).accept(stream).await.is_err()
        };
        let (result, is_refused) = tokio::join!(directory.check(), accepting);
        let reason = result.unwrap_err().to_string();
        assert!(is_refused != is_trusted && reason.contains(expected), "{reason}");
    }
}

#[test]
fn invalid_settings_are_refused_with_the_reason() {
    let changed = |change: fn(&mut LdapRow)| {
        let mut row = row("ldap://127.0.0.1");
        change(&mut row);
        LdapDirectory::new(&row).map(|_| ()).map_err(|error| error.to_string())
    };
    assert_eq!(changed(|_| ()), Ok(()));
    for (refused, expected) in [
        (changed(|row| "https://127.0.0.1".clone_into(&mut row.url)), "it has to begin with ldaps:// or ldap://"),
        (changed(|row| "ldap://127.0.0.1/dc=x".clone_into(&mut row.url)), "the searches have their own bases"),
        (changed(|row| "ldaps://[::1]".clone_into(&mut row.url)), "TLS needs a host name"),
        (changed(|row| row.ca = Some("no".to_owned())), "contains no valid PEM certificate"),
        (changed(|row| row.bind_password = None), "set both or none of bind_dn and bind_password"),
        (changed(|row| row.bind_password = Some(String::new())), "set both or none"),
        (changed(|row| "(uid=alice)".clone_into(&mut row.users.filter)), "it needs {name}"),
        (changed(|row| "uid={name}".clone_into(&mut row.users.filter)), "is not an LDAP filter"),
        (changed(|row| "(&(uid={name})".clone_into(&mut row.users.filter)), "is not an LDAP filter"),
        (changed(|row| row.groups.as_mut().unwrap().filter = "(a=b)".to_owned()), "it needs {dn} or {name}"),
        (changed(|row| "uid)(x=".clone_into(&mut row.name_attribute)), "it has to be an attribute"),
    ] {
        let reason = refused.unwrap_err();
        assert!(reason.contains(expected) && !reason.contains("s3cret"), "{expected}: {reason}");
    }
}
