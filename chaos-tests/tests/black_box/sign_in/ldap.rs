//! Sign-in with the password of an LDAP directory.

use super::shared::{WITHIN, begin_push, free_address};
use portolan_chaos_tests::faults::clock;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, wait};
use serde_json::json;
use tokio::process::Child;

const ADMIN: &str = "cn=admin,dc=example,dc=org";
/// Has no repetitions, so that compression does not hide it in a file.
pub(super) const PASSWORD: &str = "Zq8vK3wXj5TfB9mR";

/// `{folder}` is the home folder of the server.
const CONFIG: &str = "\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
attributetype (1.2.840.113556.1.4.159 NAME 'accountExpires' SYNTAX 1.3.6.1.4.1.1466.115.121.1.27)
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
TLSCertificateFile {folder}/cert.pem
TLSCertificateKeyFile {folder}/key.pem
database mdb
maxsize 10485760
suffix dc=example,dc=org
rootdn cn=admin,dc=example,dc=org
rootpw Zq8vK3wXj5TfB9mR
directory {folder}/db
";

/// Alice belongs to `staff` through `developers`, and bob to no group.
const ENTRIES: &str = "\
dn: dc=example,dc=org
objectClass: dcObject
objectClass: organization
o: Example
dc: example

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit
ou: people

dn: ou=groups,dc=example,dc=org
objectClass: organizationalUnit
ou: groups

dn: uid=alice,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
uid: alice
cn: Alice
sn: Smith
mail: alice@example.org
userPassword: wonder

dn: uid=bob,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
uid: bob
cn: Bob
sn: Brown
userPassword: builder

dn: cn=developers,ou=groups,dc=example,dc=org
objectClass: groupOfNames
cn: developers
member: uid=alice,ou=people,dc=example,dc=org

dn: cn=staff,ou=groups,dc=example,dc=org
objectClass: groupOfNames
cn: staff
member: cn=developers,ou=groups,dc=example,dc=org
";

/// OpenLDAP on loopback. Dropping it kills the server.
pub(super) struct Directory {
    server: Child,
    home: Home,
    port: String,
}

impl Directory {
    pub(super) async fn start() -> Result<Self> {
        let home = Home::new()?;
        let folder = home.path().to_string_lossy().into_owned();
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        std::fs::create_dir(home.path().join("db"))?;
        for (name, text) in [
            ("cert.pem", identity.cert.pem()),
            ("key.pem", identity.signing_key.serialize_pem()),
            ("slapd.conf", CONFIG.replace("{folder}", &folder)),
            ("entries.ldif", ENTRIES.to_owned()),
            ("password", PASSWORD.to_owned()),
        ] {
            std::fs::write(home.path().join(name), text)?;
        }
        home.run("slapadd", &["-f", "slapd.conf", "-l", "entries.ldif"]).await?;
        let address = free_address()?;
        let url = format!("ldap://{address}");
        // With `-d`, the server stays in the foreground.
        let server = home.start("slapd.log", "slapd", &["-f", "slapd.conf", "-h", &url, "-d", "0"])?;
        wait::until("slapd", WITHIN, || async {
            let asked = tool::run(WITHIN, "ldapwhoami", &["-x", "-H", &url]).await;
            asked.map_err(|error| error.to_string())
        })
        .await?;
        let port = address.rsplit(':').next().unwrap_or_default().to_owned();
        Ok(Self { server, home, port })
    }

    fn file(&self, name: &str) -> String {
        self.home.path().join(name).to_string_lossy().into_owned()
    }

    async fn remove(&self, dn: &str) -> Result<()> {
        let url = format!("ldap://127.0.0.1:{}", self.port);
        tool::run(WITHIN, "ldapdelete", &["-x", "-H", &url, "-D", ADMIN, "-w", PASSWORD, dn]).await?;
        Ok(())
    }

    pub(super) async fn modify(&self, ldif: &str) -> Result<()> {
        std::fs::write(self.file("change.ldif"), ldif)?;
        let url = format!("ldap://127.0.0.1:{}", self.port);
        let arguments = ["-a", "-x", "-e", "relax", "-H", &url, "-D", ADMIN, "-w", PASSWORD, "-f", "change.ldif"];
        self.home.run("ldapmodify", &arguments).await.map(drop)
    }

    /// Adds the directory to a cluster, with StartTLS.
    pub(super) async fn connect(&self, cluster: &Cluster) -> Result<()> {
        self.set_provider(cluster).await?;
        let group = "commonName=Staff, OU=groups, DC=example, DC=org";
        cluster.portolan(0, &["group", "add", "staff", "--provider", "corp", "--group", group]).await?;
        cluster.portolan(0, &["role", "grant", "team", "staff", "writer"]).await?;
        Ok(())
    }

    pub(super) async fn set_provider(&self, cluster: &Cluster) -> Result<()> {
        let (url, ca, password) =
            (format!("ldap://localhost:{}", self.port), self.file("cert.pem"), self.file("password"));
        let people = ["--users", "ou=people,dc=example,dc=org", "--groups", "ou=groups,dc=example,dc=org"];
        let names = ["--users-filter", "(|(uid={name})(mail={name}))", "--name-attribute", "uid"];
        let searcher = ["--bind-dn", ADMIN, "--bind-password-file", &password, "--ca-file", &ca];
        let command = [&["provider", "set", "corp", "--ldap", &url][..], &people, &names, &searcher].concat();
        cluster.portolan(0, &command).await?;
        // Not as the directory spells it.
        Ok(())
    }
}

#[tokio::test]
async fn a_group_that_can_get_no_members_has_a_warning() -> Result<()> {
    if !tool::installed_or_skip("slapd", "groups of an LDAP directory") {
        return Ok(());
    }
    let directory = Directory::start().await?;
    let cluster = Cluster::start(Options { regions: vec!["eu"], access: true, ..Options::patient() }).await?;
    directory.set_provider(&cluster).await?;
    for (name, group, warning) in [
        ("usual", "cn=staff,ou=groups,dc=example,dc=org", "[]"),
        ("short", "Staff", "give its whole DN"),
        ("empty", "ou=groups,dc=example,dc=org", "lists none"),
        ("outside", "ou=people,dc=example,dc=org", "is not below"),
    ] {
        let added = cluster.portolan(0, &["group", "add", name, "--provider", "corp", "--group", group]).await?;
        assert!(added["warnings"].to_string().contains(warning), "{added}");
    }
    Ok(())
}

#[tokio::test]
async fn people_push_with_the_password_of_their_directory() -> Result<()> {
    if !tool::installed_or_skip("slapd", "sign-in at an LDAP directory") {
        return Ok(());
    }
    let mut directory = Directory::start().await?;
    let cluster = Cluster::start(Options { access: true, ..Options::patient() }).await?;
    assert_eq!(begin_push(&cluster, 0, "alice", "wonder").await?, 401, "the cluster does not know the directory");
    directory.connect(&cluster).await?;
    for (name, password, expected) in [
        ("alice", "wrong", 401),
        ("alice", "wonder", 202),
        ("alice@example.org", "wonder", 202),
        ("bob", "builder", 403),
        ("eve", "builder", 401),
    ] {
        assert_eq!(begin_push(&cluster, 0, name, password).await?, expected, "{name}");
    }

    directory.remove("uid=bob,ou=people,dc=example,dc=org").await?;
    assert_eq!(begin_push(&cluster, 1, "bob", "builder").await?, 401, "bob has left");

    assert_eq!(begin_push(&cluster, 0, "alice", "old password").await?, 401);
    directory.server.kill().await?;
    assert_eq!(begin_push(&cluster, 0, "alice", "old password").await?, 401, "the node asks only once about it");
    for name in ["alice", "alice@example.org"] {
        assert_eq!(begin_push(&cluster, 0, name, "wonder").await?, 202, "this node has checked the password of {name}");
    }
    assert_eq!(begin_push(&cluster, 2, "alice", "wonder").await?, 503, "this node has not");
    Ok(())
}

#[tokio::test]
async fn ended_accounts_are_disabled_and_many_missing_ones_are_reported() -> Result<()> {
    const TEST: &str = "people who leave a directory";
    if !tool::installed_or_skip("slapd", TEST) || !clock::settable_or_skip(TEST) {
        return Ok(());
    }
    let (directory, clocks) = (Directory::start().await?, tempfile::tempdir()?);
    let environment = clock::environment(clocks.path());
    let mut cluster =
        Cluster::start(Options { regions: vec!["eu"], access: true, environment, ..Options::default() }).await?;
    directory.connect(&cluster).await?;
    // The first seven accounts end, the next six are removed, and the last one stays.
    for number in 0..14 {
        let dn = format!("uid=u{number},ou=people,dc=example,dc=org");
        directory
            .modify(&format!("dn: {dn}\nobjectClass: account\nobjectClass: extensibleObject\nuserPassword: pw\n"))
            .await?;
        assert_eq!(begin_push(&cluster, 0, &format!("u{number}"), "pw").await?, 403);
        let (name, past) = [("pwdEndTime", "20200101000000Z"), ("accountExpires", "132223104000000000")][number % 2];
        match number {
            0..7 => directory.modify(&format!("dn: {dn}\nchangetype: modify\nadd: {name}\n{name}: {past}\n")).await?,
            7..13 => directory.remove(&dn).await?,
            _ => {}
        }
    }
    cluster.stop().await?;
    for node in cluster.nodes() {
        std::fs::write(clocks.path().join(format!("{}.clock", node.name)), "+14h")?;
    }
    cluster.start_again().await?;
    wait::until("the warning", 3 * WITHIN, async || {
        let response = cluster.admin_registry(0, WITHIN).get("/api/v1/cluster").await;
        let status = response.map_err(|error| error.to_string())?.text().await.unwrap_or_default();
        if status.contains("corp does not find 6 of its users, among them u7, u8") { Ok(()) } else { Err(status) }
    })
    .await?;
    let report = cluster.portolan(0, &["user", "ls"]).await?;
    let users = report["principals"].as_array().ok_or("no users")?.iter();
    let disabled: Vec<_> = users.filter(|user| user["enabled"] == false).map(|user| &user["name"]).collect();
    assert_eq!(json!(disabled), json!(["u0", "u1", "u2", "u3", "u4", "u5", "u6"]));
    Ok(())
}
