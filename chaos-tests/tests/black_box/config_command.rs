//! Tests `portolan config` with files as different programs save them, and a node whose settings are all in its
//! environment.

use crate::operator_cli::{portolan, program, run};
use crate::pages::markdown::{example, replace_required};
use portolan_test_kit::binary::binary;
use portolan_test_kit::cgroup::MemoryGroup;
use portolan_test_kit::client::Registry;
use portolan_test_kit::{Result, tool, wait};
use serde_json::Value;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

const WITHIN: Duration = Duration::from_secs(60);

/// Encodes a text as UTF-16.
fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

/// The configuration on the page about member lists, with files that exist.
fn documented_file(folder: &Path) -> Result<String> {
    let own = rcgen::generate_simple_self_signed(["portolan-peer".to_owned()])?;
    for (name, pem) in
        [("ca.pem", own.cert.pem()), ("node.pem", own.cert.pem()), ("node.key", own.signing_key.serialize_pem())]
    {
        std::fs::write(folder.join(name), pem)?;
    }
    std::fs::copy(folder.join("node.pem"), folder.join("registry.pem"))?;
    std::fs::copy(folder.join("node.key"), folder.join("registry.key"))?;
    let text = example("docs/member-list.md", "toml", "members")?;
    replace_required(&text, "/etc/portolan", &folder.display().to_string())
}

#[tokio::test]
async fn files_of_common_editors_are_read_or_refused_with_the_correction() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let text = documented_file(folder.path())?;
    let marked = format!("\u{feff}{text}");
    let every_second_line = text.lines().enumerate().map(|(at, line)| [line, ["\n", "\r\n"][at % 2]].concat());
    let with_spaces = text.replace('\n', " \t\n");
    let latin_1 = [text.as_bytes(), b"# Z\xfcrich\n"].concat();
    let (valid, encoding) = (": valid", "save the file as UTF-8: ");
    for (program, content, code, words) in [
        ("any editor on Linux", text.clone().into_bytes(), 0, valid),
        ("Notepad, as UTF-8 with a mark", marked.clone().into_bytes(), 0, valid),
        ("Notepad, as UTF-16", utf16(&marked, u16::to_le_bytes), 0, valid),
        ("Notepad, as UTF-16 big endian", utf16(&marked, u16::to_be_bytes), 0, valid),
        ("an editor on Windows", text.replace('\n', "\r\n").into_bytes(), 0, valid),
        ("two editors", every_second_line.collect::<String>().into_bytes(), 0, valid),
        ("an editor that keeps trailing spaces", with_spaces.into_bytes(), 0, valid),
        ("an editor that indents with tabs", text.replace("\n    ", "\n\t").into_bytes(), 0, valid),
        ("iconv, as UTF-16 without a mark", utf16(&text, u16::to_le_bytes), 2, encoding),
        ("an old editor, as Latin-1", latin_1, 2, encoding),
        ("an old editor on a Mac", text.replace('\n', "\r").into_bytes(), 2, "save the file with Unix line endings"),
        ("a web page", text.replace("region = ", "region\u{a0}= ").into_bytes(), 2, "write plain spaces"),
        ("a word processor", text.replace("\"wan\"", "“wan”").into_bytes(), 2, "plain quotation"),
    ] {
        let file = folder.path().join("portolan.toml");
        std::fs::write(&file, content)?;
        let file = file.display().to_string();
        let output = portolan(&["config", "check", &file]).await?;
        assert_eq!(output.code, Some(code), "{program}: {}{}", output.stdout, output.stderr);
        let message = if code == 0 { &output.stdout } else { &output.stderr };
        assert!(message.contains(words), "{program}: {message}");
    }
    Ok(())
}

#[tokio::test]
async fn scripts_get_all_problems_as_json_and_nothing_else() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("portolan.toml");
    std::fs::write(&file, documented_file(folder.path())?.replace("profile = \"wan\"", "profile = \"moon\""))?;
    let file = file.display().to_string();
    let mut command = program(&["config", "check", "--json", &file]);
    command.env("PORTOLAN_OPS_LISTEN", "here");
    let output = run(command).await?;
    assert_eq!((output.code, output.stderr.as_str()), (Some(2), ""));
    let report: Value = serde_json::from_str(&output.stdout)?;
    assert_eq!((&report["valid"], &report["file"]), (&Value::from(false), &Value::from(file.as_str())));
    let [profile, listen] = &report["problems"].as_array().ok_or("no problems")?[..] else {
        return Err(format!("not two problems: {report}").into());
    };
    assert_eq!((&profile["key"], &profile["value"]), (&Value::from("cluster.profile"), &Value::from("moon")));
    assert!(profile["line"].is_u64() && profile["variable"].is_null(), "{profile}");
    assert_eq!((&listen["variable"], &listen["line"]), (&Value::from("PORTOLAN_OPS_LISTEN"), &Value::Null));
    assert!(listen["message"].as_str().is_some_and(|message| message.contains("an IP address and a port")), "{listen}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_runs_with_variables_instead_of_a_file() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let ports = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<Vec<_>>>()?;
    let addresses = ports.iter().map(|port| Ok(port.local_addr()?.to_string())).collect::<Result<Vec<String>>>()?;
    drop(ports);
    let [public, peer, ops] = &addresses[..] else { return Err("three addresses".into()) };
    let dir = folder.path().display().to_string();
    let init = ["cluster", "init", "--no-service", "--region", "eu", "--dir", &dir];
    let options = ["--public", public, "--peer-address", peer, "--ops", ops];
    portolan(&[&init[..], &options].concat()).await?.success_output()?;

    let file = folder.path().join("portolan.toml");
    let shown = portolan(&["config", "show", "--changed", "--json", &file.display().to_string()]).await?.json()?;
    std::fs::remove_file(&file)?;
    let mut variables = Vec::new();
    for setting in shown["settings"].as_array().ok_or("no settings")? {
        let [table, key] = ["table", "key"].map(|field| setting[field].as_str().unwrap_or_default().to_uppercase());
        let value = setting["value"].as_str().map_or_else(|| setting["value"].to_string(), str::to_owned);
        variables.push((format!("PORTOLAN_{table}_{key}"), value));
    }
    let with_variables = |arguments: &[&str]| {
        let mut command = program(arguments);
        command.envs(variables.iter().cloned());
        command
    };
    let shown = run(with_variables(&["config", "show", "--json"])).await?.json()?;
    let settings = shown["settings"].as_array().ok_or("no settings")?;
    let listen = settings.iter().find(|setting| setting["table"] == "public" && setting["key"] == "listen");
    let listen = listen.ok_or("no public.listen")?;
    assert_eq!(listen["source"], "PORTOLAN_PUBLIC_LISTEN");
    assert_eq!(listen["value"], public.as_str());

    let log = std::fs::File::create(folder.path().join("node.log"))?;
    let mut node = with_variables(&["serve"]).stderr(log).spawn()?;
    let registry = Registry::new(ops, Duration::from_secs(5));
    wait::until("the node to accept pushes", WITHIN, async || {
        let response = registry.get("/readyz/write").await.map_err(|error| error.to_string())?;
        if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
    })
    .await?;
    run(with_variables(&["health", "--write"])).await?.success_output()?;
    node.kill().await?;
    assert_eq!(run(with_variables(&["health"])).await?.code, Some(1), "no node answers");
    Ok(())
}

#[tokio::test]
async fn the_shown_limits_are_those_for_the_memory_of_the_machine() -> Result<()> {
    if !MemoryGroup::is_available() {
        eprintln!("skipped: the_shown_limits_are_those_for_the_memory_of_the_machine (requires root, and cgroups)");
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("portolan.toml");
    std::fs::write(&file, documented_file(folder.path())? + "\n[limits]\nuploads = 256\n")?;
    let group = MemoryGroup::create(&format!("portolan-config-{}", std::process::id()), 512 << 20)?;
    let line = r#"echo $$ >"$0" && exec "$1" config show "$2""#;
    let [members, program, file] = [group.members_file(), binary(), file].map(|path| path.display().to_string());

    let shown = tool::run(WITHIN, "sh", &["-c", line, &members, &program, &file]).await;
    group.remove()?;

    let shown = shown?;
    assert!(shown.contains("\ndownloads = 128 ") && shown.contains("\nuploads = 256 "), "{shown}");
    Ok(())
}
