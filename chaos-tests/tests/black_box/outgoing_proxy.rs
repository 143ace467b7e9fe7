//! The variables that name a proxy for outgoing requests.

use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;

/// The first line that the proxy gets from a command; `None` if the command connects to `{server}` itself.
async fn proxied(arguments: &str, no_proxy: &str) -> Result<Option<String>> {
    let (proxy, server) = (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
    let (url, address) = (format!("http://{}", proxy.local_addr()?), server.local_addr()?.to_string());
    let mut command = Command::new(binary());
    command.args(arguments.replace("{server}", &address).split(' ')).env_clear();
    command.envs([("HTTPS_PROXY", url.as_str()), ("HTTP_PROXY", &url), ("NO_PROXY", no_proxy)]);
    command.envs([
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
        ("AWS_ENDPOINT_URL", &format!("https://{address}")),
    ]);
    let _running = command.stdin(Stdio::null()).kill_on_drop(true).spawn()?;
    tokio::select! {
        accepted = proxy.accept() => Ok(BufReader::new(accepted?.0).lines().next_line().await?),
        _ = server.accept() => Ok(None),
        () = tokio::time::sleep(Duration::from_secs(60)) => Err(format!("{arguments} has sent nothing").into()),
    }
}

#[tokio::test]
async fn requests_use_the_proxy_except_for_listed_hosts_and_the_own_node() -> Result<()> {
    let list = "backup s3://bucket/x --list --machine-credentials";
    assert!(proxied(list, "").await?.is_some_and(|line| line.starts_with("CONNECT 127.0.0.1:")));
    assert_eq!(proxied(list, "example.org, 127.0.0.0/8").await?, None);
    assert_eq!(proxied("cluster status --server https://{server}", "").await?, None);
    Ok(())
}
