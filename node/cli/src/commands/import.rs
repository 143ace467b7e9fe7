//! `portolan user import`: the users of an htpasswd file.

use super::paged_report::read_all;
use super::terminal::{Colour, paint, print_line};
use crate::cli::{UserImportArgs, principal};
use crate::client::{ClientError, NodeClient};
use futures::{StreamExt, stream};
use portolan_api::endpoints::principals::{CREATE_USER, LIST_GROUPS, LIST_ROBOTS, LIST_USERS};
use portolan_auth::PasswordHash;
use portolan_config::config::decode;
use portolan_process::error::CommandError;
use portolan_registry::PrincipalRequest;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;

/// Begin of the message about a hash: the name of its field in the request.
const HASH_FIELD: &str = "invalid password_hash: ";
/// Number of users that are created at the same time. Each change waits for the nodes of all regions.
const CONCURRENT: usize = 8;

/// A line of the file.
#[cfg_attr(test, derive(Debug, PartialEq, Eq))]
struct PasswordLine<'a> {
    /// Number of the line, from 1.
    number: usize,
    name: &'a str,
    /// The hash of the password; `None` if the line has another form.
    hash: Option<&'a str>,
    /// Number of another line with the same name and another hash.
    repeats: Option<usize>,
}

/// A user that was not imported.
#[derive(Debug, Serialize)]
struct FailedImport {
    line: usize,
    name: String,
    reason: String,
}

/// Creates the users of an htpasswd file, or only checks whether that is possible.
///
/// # Errors
/// Fails if the file cannot be read, the node does not answer, or a user was not imported.
pub(super) async fn run(args: &UserImportArgs) -> Result<(), CommandError> {
    let text = decode_leniently(std::fs::read(&args.file).map_err(CommandError::file(&args.file))?);
    let lines = parse(&text);
    check_file(&text, &lines).map_err(CommandError::file(&args.file))?;
    let client = NodeClient::from_args(&args.query.server)?;
    let taken = if args.dry_run { Some(existing_names(&client).await?) } else { None };
    let (mut imported, mut failed, mut end) = (Vec::new(), Vec::new(), Ok(()));
    let results = stream::iter(&lines).map(|line| import(&client, line, taken.as_ref())).buffered(CONCURRENT);
    let mut results = std::pin::pin!(results);
    while let Some((line, result)) = results.next().await {
        match result {
            Ok(Ok(())) => imported.push(line.name),
            Ok(Err(reason)) => {
                failed.push(FailedImport { line: line.number, name: line.name.to_owned(), reason });
            }
            // The other users would fail for the same reason.
            Err(error) => {
                end = Err(error);
                break;
            }
        }
    }
    print_line(&if args.query.json {
        serde_json::json!({ "imported": imported, "failed": failed }).to_string()
    } else {
        render(args.dry_run, imported.len(), &failed)
    })?;
    end?;
    if failed.is_empty() {
        return Ok(());
    }
    Err(CommandError::NotImported { failed: failed.len(), lines: lines.len() })
}

/// The text of the file. A name or a comment in an old encoding does not affect the other lines.
fn decode_leniently(bytes: Vec<u8>) -> String {
    let replaced = String::from_utf8_lossy(&bytes).into_owned();
    decode(bytes).unwrap_or(replaced)
}

/// The lines with users, without exact repetitions. Blank lines and comments have none.
fn parse(text: &str) -> Vec<PasswordLine<'_>> {
    let lines = (1..).zip(text.lines().map(str::trim));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(number, line)| {
        let (name, rest) = line.split_once(':').unzip();
        // Servers ignore further fields, and a comment after the hash.
        let hash = rest.and_then(|rest| rest.split(|letter: char| letter == ':' || letter.is_whitespace()).next());
        PasswordLine { number, name: name.unwrap_or_default(), hash, repeats: None }
    });
    let mut lines: Vec<PasswordLine<'_>> = lines.collect();
    let mut hashes: HashMap<&str, BTreeMap<&str, usize>> = HashMap::new();
    for line in &lines {
        if let Some(hash) = line.hash {
            hashes.entry(line.name).or_default().entry(hash).or_insert(line.number);
        }
    }
    lines.retain_mut(|line| {
        let Some(own) = line.hash else { return true };
        let hashes = &hashes[line.name];
        line.repeats = hashes.iter().find(|(hash, _)| **hash != own).map(|(_, number)| *number);
        line.repeats.is_some() || hashes[own] == line.number
    });
    lines
}

/// Refuses a file that would seem to be imported completely, although users are missing.
fn check_file(text: &str, lines: &[PasswordLine<'_>]) -> io::Result<()> {
    let problem = if text.lines().any(|line| line.trim().contains('\r')) {
        "a line ends with CR alone; save the file with LF or CRLF"
    } else if lines.is_empty() {
        "the file has no users; give an htpasswd file with lines such as NAME:HASH"
    } else {
        return Ok(());
    };
    Err(io::Error::new(io::ErrorKind::InvalidData, problem))
}

/// All names of users, robots and groups. A name can belong to only one of them.
async fn existing_names(client: &NodeClient) -> Result<BTreeSet<String>, CommandError> {
    let mut names = BTreeSet::new();
    for list in [&LIST_USERS, &LIST_ROBOTS, &LIST_GROUPS] {
        let report = read_all(client, list, &[]).await?;
        names.extend(report.data.principals.into_iter().map(|principal| principal.name));
    }
    Ok(names)
}

/// Creates the user of a line, or only checks the line if the taken names are given. The outer error concerns all
/// users.
async fn import<'a>(
    client: &NodeClient,
    line: &'a PasswordLine<'a>,
    taken: Option<&BTreeSet<String>>,
) -> (&'a PasswordLine<'a>, Result<Result<(), String>, CommandError>) {
    let result = match taken {
        Some(taken) => Ok(check(line, taken)),
        None => create(client, line).await,
    };
    (line, result)
}

/// The hash in a line, or what is wrong with the form of the line.
fn valid_hash<'a>(line: &PasswordLine<'a>) -> Result<&'a str, String> {
    let hash = line.hash.ok_or("the line has no colon between a name and a password hash")?;
    principal(line.name).map_err(|reason| format!("the name is invalid: {reason}"))?;
    match line.repeats {
        // Web servers use the first line, and registries the last one.
        Some(other) => Err(format!("line {other} has the same name with another hash; remove the outdated line")),
        None => Ok(hash),
    }
}

/// Checks a line without a request.
fn check(line: &PasswordLine<'_>, taken: &BTreeSet<String>) -> Result<(), String> {
    let hash = valid_hash(line)?;
    if taken.contains(line.name) {
        return Err(with_remedy("the name is taken", line.name, true));
    }
    PasswordHash::import(hash).map(drop).map_err(|error| with_remedy(&error.to_string(), line.name, false))
}

/// Creates a user. The outer error concerns all users.
async fn create(client: &NodeClient, line: &PasswordLine<'_>) -> Result<Result<(), String>, CommandError> {
    let hash = match valid_hash(line) {
        Ok(hash) => hash.to_owned(),
        Err(reason) => return Ok(Err(reason)),
    };
    let wanted =
        PrincipalRequest { name: line.name.to_owned(), password_hash: Some(hash), ..PrincipalRequest::default() };
    match client.call(&CREATE_USER, &[]).body(&wanted).await {
        Ok(_) => Ok(Ok(())),
        Err(ClientError::Refused { status: status @ (400 | 409), message, .. }) => {
            let reason = message.strip_prefix(HASH_FIELD).unwrap_or(&message);
            Ok(Err(with_remedy(reason, line.name, status == 409)))
        }
        Err(error) => Err(error.into()),
    }
}

/// A reason with the command that gives the user a password nevertheless.
fn with_remedy(reason: &str, name: &str, exists: bool) -> String {
    let verb = if exists { "set" } else { "add" };
    format!("{reason}; for a new password, run `portolan user {verb} {name} --password-stdin`")
}

fn render(is_dry_run: bool, imported: usize, failed: &[FailedImport]) -> String {
    let verb = if is_dry_run { "can import" } else { "imported" };
    let mut text = format!("{verb} {imported} {}", if imported == 1 { "user" } else { "users" });
    for FailedImport { line, name, reason } in failed {
        let name = if name.is_empty() { String::new() } else { format!(" ({name})") };
        text.push_str(&format!("\n{}{name}: {reason}", paint(&format!("line {line}"), Colour::Bad)));
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{FailedImport, NodeClient, PasswordLine, check, create, decode_leniently, parse, render};
    use crate::fake_node::{error_body, serve};
    use serde_json::json;

    fn line<'a>(number: usize, name: &'a str, hash: Option<&'a str>) -> PasswordLine<'a> {
        PasswordLine { number, name, hash, repeats: None }
    }

    #[test]
    fn a_line_has_a_user_and_a_hash() {
        let text = "\u{feff}# people\n\nalice:$2y$05$x\r\n  bob:$apr1$a$b:Bob:x\nnobody\nalice:$2y$05$y\n";
        let text = decode_leniently(text.into());
        let lines = parse(&text);
        let repeated = PasswordLine { repeats: Some(3), ..line(6, "alice", Some("$2y$05$y")) };
        let expected = [
            PasswordLine { repeats: Some(6), ..line(3, "alice", Some("$2y$05$x")) },
            line(4, "bob", Some("$apr1$a$b")),
            line(5, "", None),
            repeated,
        ];
        assert_eq!(lines, expected);
        let text = decode_leniently(b"# J\xfcrgen\nj\xfcrgen:x\nalice:y\n".to_vec());
        assert_eq!(parse(&text), [line(2, "j\u{fffd}rgen", Some("x")), line(3, "alice", Some("y"))]);
    }

    #[test]
    fn a_check_reports_names_that_cannot_be_created() {
        let taken = ["alice".to_owned()].into();
        for (line, words) in [
            (line(1, "", None), "no colon"),
            (line(1, "a/b", Some("x")), "the name is invalid: expected up to 128 letters"),
            (line(1, "anyone", Some("x")), "choose another one"),
            (PasswordLine { repeats: Some(4), ..line(9, "bob", Some("x")) }, "line 4 has the same name"),
            (line(1, "alice", Some("x")), "`portolan user set alice --password-stdin`"),
            (line(1, "bob", Some("s3cret")), "`portolan user add bob --password-stdin`"),
        ] {
            let reason = check(&line, &taken).unwrap_err();
            assert!(reason.contains(words) && !reason.contains("s3cret"), "{reason}");
        }
    }

    #[tokio::test]
    async fn only_errors_about_a_single_user_continue_with_the_next() {
        let principal = json!({"name": "x", "kind": "user", "enabled": true, "home": null, "provider": null,
            "certificate": null, "has_password": true, "secrets": [], "identities": [], "groups": [], "members": null,
            "created_at": "", "created_by": ""});
        let created = json!({"name": "x", "secret": null, "unconfirmed": [], "pending": false, "principal": principal});
        let client = NodeClient::new(&serve(move |request| {
            let has = |name: &str| request.body.contains(&format!("\"name\":\"{name}\""));
            match () {
                () if has("new") => (200, created.to_string()),
                () if has("taken") => (409, error_body("ACCESS_UNFIT", "another user is named taken")),
                () if has("old") => (400, error_body("REQUEST_INVALID", "invalid password_hash: DES is not supported")),
                () => (403, error_body("DENIED", "you lack the role admin")),
            }
        }));
        let client = client.unwrap();
        for (name, expected) in [("new", None), ("taken", Some("user set taken")), ("old", Some("user add old"))] {
            let reason = create(&client, &line(1, name, Some("x"))).await.unwrap().err();
            assert_eq!(reason.is_some(), expected.is_some(), "{reason:?}");
            let reason = reason.unwrap_or_default();
            assert!(expected.is_none_or(|words| reason.contains(words)) && !reason.contains("_hash"), "{reason}");
        }
        assert!(create(&client, &line(1, "other", Some("x"))).await.is_err());
    }

    #[test]
    fn the_summary_has_a_line_for_each_failure() {
        let failed = FailedImport { line: 7, name: "bob".to_owned(), reason: "no".to_owned() };
        assert_eq!(render(false, 41, &[failed]), "imported 41 users\nline 7 (bob): no");
        assert_eq!(render(true, 1, &[]), "can import 1 user");
    }

    #[test]
    fn only_a_name_with_one_hash_is_imported() {
        let lines = parse("a:x # build server\nb:y\tcomment\na:x\nci:old\nci:new\nci:old\nlocked:x\nlocked:!\n");
        let (valid, refused): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| super::valid_hash(line).is_ok());
        assert_eq!(valid, [line(1, "a", Some("x")), line(2, "b", Some("y"))]);
        assert_eq!(refused.iter().map(|line| line.number).collect::<Vec<_>>(), [4, 5, 6, 7, 8]);
    }

    #[test]
    fn a_file_without_users_or_with_hidden_lines_is_refused() {
        for (text, is_valid) in
            [("", false), ("# none\n", false), ("# a\ra:x\r", false), ("a:x\ra:y\r", false), ("a:x\r\r\n", true)]
        {
            assert_eq!(super::check_file(text, &parse(text)).is_ok(), is_valid, "{text:?}");
        }
    }
}
