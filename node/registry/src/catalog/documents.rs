//! The README of an artifact, and the values of a Helm chart. Anybody who may push chooses their bytes, so each step
//! has a limit.

use super::report::{DocumentReport, DocumentsReport, LayerReport};
use flate2::read::GzDecoder;
use futures::TryStreamExt;
use portolan_oci::RepoName;
use portolan_registry_content::pull::Pulls;
use std::io::{self, Read};
use std::time::Duration;
use tokio::time::timeout;

const CHART: &str = "application/vnd.cncf.helm.chart.content.v1.tar+gzip";
const VALUES: &str = "values.yaml";
const MAX_LAYER_MIB: u64 = 4;
/// Also limits the names in an archive, which its reader keeps in memory.
const MAX_UNPACKED_MIB: u64 = 16;
const MAX_TEXT_BYTES: usize = 64 << 10;
/// The layer may be in another region.
const READ_TIME: Duration = Duration::from_secs(2);

/// The layer that has the documents of an artifact.
pub(super) fn find_layer(layers: Vec<LayerReport>) -> Option<LayerReport> {
    layers.into_iter().find(|layer| layer.media_type == CHART || layer.file_name().is_some_and(is_readme))
}

fn is_readme(name: &str) -> bool {
    ["README", "README.md", "README.txt"].iter().any(|readme| name.eq_ignore_ascii_case(readme))
}

/// The error is a reason for people.
pub(super) async fn read_layer(pulls: &Pulls, repo: &RepoName, layer: &LayerReport) -> Result<Vec<u8>, String> {
    let check = |size| {
        if size > MAX_LAYER_MIB << 20 { Err(format!("the layer is larger than {MAX_LAYER_MIB} MiB")) } else { Ok(()) }
    };
    let read = async {
        // To open a blob may begin its transfer. The size in a manifest can be wrong, so both are checked.
        check(layer.bytes)?;
        let unavailable = "the layer is not available at this node now";
        let mut blob = pulls.blob_open(repo, &layer.digest, None).await.map_err(|_| unavailable)?;
        check(blob.size)?;
        let mut bytes = Vec::new();
        while let Some(chunk) = blob.stream.try_next().await.map_err(|_| unavailable)? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(bytes)
    };
    timeout(READ_TIME, read).await.map_err(|_| "the layer did not arrive in time")?
}

/// Finds the documents in the bytes of a layer. Blocks.
pub(super) fn unpack(layer: &LayerReport, bytes: &[u8]) -> DocumentsReport {
    let plain: Box<dyn Read> =
        if bytes.starts_with(&[0x1f, 0x8b]) { Box::new(GzDecoder::new(bytes)) } else { Box::new(bytes) };
    let (mut plain, mut documents) = (plain.take(MAX_UNPACKED_MIB << 20), Vec::new());
    let error = match add_documents(layer, &mut plain, &mut documents) {
        _ if plain.limit() == 0 => Some(format!("the layer unpacks to more than {MAX_UNPACKED_MIB} MiB")),
        Err(_) => Some("the layer is damaged, or contains no text".to_owned()),
        Ok(()) => None,
    };
    documents.sort_by_key(|document| document.name == VALUES);
    DocumentsReport { documents, error }
}

fn add_documents(layer: &LayerReport, mut plain: impl Read, documents: &mut Vec<DocumentReport>) -> io::Result<()> {
    // The media type cannot decide: oras gives plain files that of a tar archive.
    let mut header = Vec::new();
    plain.by_ref().take(512).read_to_end(&mut header)?;
    let (is_chart, plain) = (layer.media_type == CHART, header.chain(plain));
    if !is_chart && header.get(257..262) != Some(b"ustar") {
        documents.push(document(layer.file_name().unwrap_or_default(), plain)?);
        return Ok(());
    }
    for entry in tar::Archive::new(plain).entries()? {
        let entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        // A chart is one folder. Files further below belong to its dependencies.
        let name = path.split_once('/').map_or(path.as_str(), |(_, name)| name);
        let is_first = !documents.iter().any(|known| is_readme(&known.name) == is_readme(name));
        if entry.header().entry_type().is_file() && is_first && (is_readme(name) || name == VALUES) {
            documents.push(document(name, entry)?);
        }
        if documents.len() == if is_chart { 2 } else { 1 } {
            break;
        }
    }
    Ok(())
}

fn document(name: &str, file: impl Read) -> io::Result<DocumentReport> {
    let mut bytes = Vec::new();
    file.take(MAX_TEXT_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.contains(&0) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let truncated = bytes.len() > MAX_TEXT_BYTES;
    bytes.truncate(MAX_TEXT_BYTES);
    Ok(DocumentReport { name: name.to_owned(), text: String::from_utf8_lossy(&bytes).into_owned(), truncated })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{CHART, DocumentsReport, LayerReport, MAX_TEXT_BYTES, Read, unpack};
    use flate2::Compression;
    use flate2::read::GzEncoder;
    use portolan_oci::Digest;

    fn archive(files: &[(&str, &str)]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            archive.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut packed = Vec::new();
        GzEncoder::new(bytes, Compression::fast()).read_to_end(&mut packed).unwrap();
        packed
    }

    fn unpacked(media_type: &str, bytes: &[u8]) -> DocumentsReport {
        let layer = LayerReport {
            digest: Digest::sha256_of(bytes),
            media_type: media_type.to_owned(),
            bytes: bytes.len() as u64,
            command: None,
            title: Some("README.md".to_owned()),
            model_path: None,
        };
        unpack(&layer, bytes)
    }

    fn texts(report: &DocumentsReport) -> Vec<&str> {
        report.documents.iter().map(|document| document.text.as_str()).collect()
    }

    #[test]
    fn a_chart_has_its_own_readme_and_values_but_not_those_of_dependencies() {
        let files = [
            ("shop/charts/db/README.md", "database"),
            ("shop/values.yaml", "replicas: 2"),
            ("shop/values.yaml", "again"),
            ("shop/Readme.md", "# Shop"),
        ];
        let report = unpacked(CHART, &gzip(&archive(&files)));
        assert_eq!(texts(&report), ["# Shop", "replicas: 2"]);
        assert_eq!(report.error, None);
    }

    #[test]
    fn a_readme_may_be_plain_archived_or_compressed() {
        let archived = archive(&[("README.md", "# Model")]);
        for bytes in [b"# Model".to_vec(), gzip(&archived), archived] {
            assert_eq!(texts(&unpacked("application/vnd.oci.image.layer.v1.tar", &bytes)), ["# Model"]);
        }
        assert!(unpacked("", b"binary\0").error.unwrap().contains("no text"));
    }

    #[test]
    fn a_long_text_is_cut_and_a_bomb_is_not_unpacked() {
        for (length, truncated) in [(MAX_TEXT_BYTES, false), (MAX_TEXT_BYTES + 1, true)] {
            let document = unpacked("", "a".repeat(length).as_bytes()).documents.remove(0);
            assert_eq!((document.text.len(), document.truncated), (MAX_TEXT_BYTES, truncated));
        }
        let files = [("a/values.yaml", "early"), ("a/filler", &"a".repeat(17 << 20)), ("a/README.md", "late")];
        let report = unpacked(CHART, &gzip(&archive(&files)));
        assert_eq!(texts(&report), ["early"]);
        assert!(report.error.unwrap().contains("more than 16 MiB"));
    }

    #[test]
    fn a_damaged_chart_does_not_look_like_one_without_documents() {
        let chart = gzip(&archive(&[("a/Chart.yaml", "name: a"), ("a/README.md", "# A")]));
        for length in 1..chart.len() / 2 {
            assert!(unpacked(CHART, &chart[..length]).error.is_some(), "{length}");
        }
    }
}
