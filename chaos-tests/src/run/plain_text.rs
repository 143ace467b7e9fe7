//! Searches the data folders of an encrypted cluster for pushed bytes.

use crate::invariants::FinalState;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::content::{Blob, contains_generated};
use portolan_test_kit::plain_http::http_builder;
use reqwest::{RequestBuilder, Response};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

/// One chunk, and a rest that the saved state of the hash contains too.
const UPLOAD_BYTES: u64 = (256 << 10) + 60;

/// Waits for the end of the conversion, and then searches each of these nodes while it has an open upload.
pub(super) async fn search(state: &mut FinalState, cluster: &Cluster, nodes: &[usize], within: Duration) -> Result<()> {
    cluster.wait_converted(within).await?;
    let http = http_builder().timeout(within).build()?;
    let send = |request: RequestBuilder| match cluster.admin() {
        Some(admin) => request.basic_auth(&admin.name, Some(&admin.secret)).send(),
        None => request.send(),
    };
    for at in nodes {
        let node = &cluster.nodes()[*at];
        let session = |response: Response| -> Result<_> {
            let response = response.error_for_status()?;
            Ok(response.url().join(response.headers().get("location").ok_or("no Location header")?.to_str()?)?)
        };
        let upload = session(send(http.post(format!("http://{}/v2/open/blobs/uploads/", node.registry))).await?)?;
        let bytes: Vec<u8> = Blob::new(0, UPLOAD_BYTES).chunks(0..UPLOAD_BYTES).flatten().collect();
        let upload = session(send(http.patch(upload).body(bytes)).await?)?;
        search_below(state, *at, &node.data)?;
        // The session may have expired meanwhile.
        send(http.delete(upload)).await?;
    }
    Ok(())
}

fn search_below(state: &mut FinalState, node: usize, path: &Path) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            match search_below(state, node, &entry?.path()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
    } else if path.is_file() {
        state.searched_files += 1;
        state.plain_files.extend(contains_generated(&fs::read(path)?).then(|| (node, path.display().to_string())));
    }
    Ok(())
}
