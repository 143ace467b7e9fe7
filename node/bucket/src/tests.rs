use crate::bucket::{Bucket, ListedObject};
use crate::credentials::BucketKeys;
use crate::error::BucketError;
use crate::names::{BucketProvider, BucketUrl, ObjectKey};
use crate::write::SINGLE_PUT_BYTES;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use object_store::multipart::PartId;
use portolan_keyring::{DataKey, MasterKey, MasterKeys};
use portolan_meta::id::{FileId, NodeId};
use portolan_meta::storage::{BucketMarker, BucketOptions};
use portolan_oci::Digest;
use std::io;
use std::ops::Range;
use std::process::Command;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const CHUNK: usize = 256 << 10;
const KEYS: &str = "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=hunter2";
/// For clients that send no request.
const UNUSED: &str = "http://127.0.0.1:1";

fn open(url: &str, endpoint: &str, keys: Option<&str>) -> Result<Bucket, BucketError> {
    Bucket::open(url, &BucketOptions { endpoint: Some(endpoint.to_owned()), ..BucketOptions::default() }, keys)
}

fn in_memory(url: &str) -> Bucket {
    let mut bucket = open(url, UNUSED, Some(KEYS)).unwrap();
    let (clients, store) = (&mut bucket.clients, Arc::new(InMemory::new()));
    (clients.store, clients.without_bulk) = (store.clone(), store.clone());
    (clients.multipart, clients.aborts) = (store.clone(), store);
    bucket
}

/// A bucket whose server gives these answers in turn, and the heads of its requests. Status 0 is no answer.
async fn scripted(answers: Vec<(u16, &'static str)>) -> (Bucket, mpsc::Receiver<String>) {
    let (listener, (heads, received)) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), mpsc::channel());
    let bucket = open("s3://b/p", &format!("http://{}", listener.local_addr().unwrap()), Some(KEYS)).unwrap();
    tokio::spawn(async move {
        for (status, code) in answers.into_iter().cycle() {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
            heads.send(head).unwrap();
            if status == 0 {
                std::future::pending::<()>().await;
            }
            let error = format!("{:100}", format!("<Code>{code}</Code><Message>No.\nRequestId:7</Message>"));
            let body = if code.starts_with('<') { code } else { &error };
            let headers = format!("ETag: 1\r\nContent-Length: {}\r\nConnection: close", body.len());
            let reply = format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}");
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    });
    (bucket, received)
}

fn key() -> ObjectKey {
    ObjectKey::blob(Digest::sha256_of(b"blob"), FileId(0xab))
}

async fn put(bucket: &Bucket, content: &[u8]) -> Result<(), BucketError> {
    let pieces: Vec<_> = content.chunks(300_007).map(Bytes::copy_from_slice).map(Ok).collect();
    bucket.put(key(), content.len() as u64, stream::iter(pieces).boxed(), None).await
}

async fn listed(bucket: &Bucket) -> Vec<ListedObject> {
    bucket.list(None).try_collect().await.unwrap()
}

#[test]
fn a_url_is_normalized_or_refused() {
    for (text, normal) in [(" S3://b/p/q/ ", "s3://b/p/q"), ("az://c/", "az://c"), ("gs://b.c/P_1", "gs://b.c/P_1")] {
        assert_eq!(text.parse::<BucketUrl>().unwrap().to_string(), normal);
    }
    for text in ["", "b/p", "https://b", "s3://", "s3:///p", "s3://b//p", "s3://b/../p", "s3://id:hunter2@b"] {
        assert!(!text.parse::<BucketUrl>().unwrap_err().to_string().contains("hunter2"));
    }
}

#[test]
fn credentials_are_read_as_people_save_them() {
    for text in [
        "\u{feff}AWS_ACCESS_KEY_ID=id\r\n\r\nAWS_SECRET_ACCESS_KEY=a#/b=\r\n",
        "# AWS_ACCESS_KEY_ID=old\n export\tAWS_ACCESS_KEY_ID=\"id\" # ci\nexport AWS_SECRET_ACCESS_KEY='a#/b=';",
        "[default]\naws_access_key_id = id  # ci\naws_secret_access_key = a#/b= \nregion = x",
    ] {
        let keys = BucketKeys::parse(BucketProvider::S3, text).unwrap();
        assert_eq!((keys.id.as_str(), keys.secret.as_str()), ("id", "a#/b="), "{text}");
    }
}

#[test]
fn invalid_settings_are_refused_without_quoting_a_secret() {
    for (url, endpoint, keys, problem) in [
        ("s3://b", UNUSED, None, "no credentials"),
        ("s3://b", UNUSED, Some("hunter2"), "AWS_ACCESS_KEY_ID is missing"),
        ("s3://b", UNUSED, Some("AWS_ACCESS_KEY_ID=hunter2\nAWS_SECRET_ACCESS_KEY=''"), "ACCESS_KEY is missing"),
        ("s3://b", UNUSED, Some("AWS_ACCESS_KEY_ID='hunter2"), "quote"),
        ("s3://b", UNUSED, Some("AWS_ACCESS_KEY_ID=“hunter2”"), "ASCII"),
        ("s3://b", UNUSED, Some("AWS_ACCESS_KEY_ID=a\nAWS_ACCESS_KEY_ID=hunter2"), "two values"),
        ("az://b", UNUSED, Some(KEYS), "ACCOUNT_NAME is missing"),
        ("az://b", UNUSED, Some("AZURE_STORAGE_ACCOUNT_NAME=a\nAZURE_STORAGE_ACCOUNT_KEY=hunter2!"), "malformed"),
        ("gs://b", UNUSED, Some("\"hunter2\""), "JSON key"),
        ("gs://b", UNUSED, Some(r#"{"private_key":"hunter2","private_key_id":"1","client_email":"a"}"#), "malformed"),
        ("s3://b", "localhost:1", Some(KEYS), "endpoint"),
        ("s3://b", "http://id:hunter2@localhost:1", Some(KEYS), "endpoint"),
    ] {
        let error = open(url, endpoint, keys).unwrap_err().to_string();
        assert!(error.contains(problem) && !error.contains("hunter2"), "{keys:?}: {error}");
    }
}

#[tokio::test]
async fn each_provider_signs_a_url_with_its_keys() {
    let rsa = String::from_utf8(Command::new("openssl").args(["genrsa", "2048"]).output().unwrap().stdout).unwrap();
    let google = serde_json::json!({"private_key": rsa, "private_key_id": "1", "client_email": "a@example.com"});
    for (url, keys, parameter) in [
        ("s3://b/p", KEYS, "X-Amz-Expires=600"),
        ("az://b/p", "AZURE_STORAGE_ACCOUNT_NAME=a\nAZURE_STORAGE_ACCOUNT_KEY=a2V5", "sig="),
        ("gs://b/p", &google.to_string(), "X-Goog-Expires=600"),
    ] {
        let signed = open(url, UNUSED, Some(keys)).unwrap().signed_url(key()).await.unwrap();
        assert!(signed.starts_with(&format!("{UNUSED}/b/p/{}?", key())) && signed.contains(parameter), "{signed}");
    }
}

#[tokio::test]
async fn blobs_are_written_read_listed_and_deleted() {
    let pattern = (0..=250).collect::<Vec<u8>>().repeat(210_000);
    for (url, size) in [("s3://b", 0), ("s3://b/p", SINGLE_PUT_BYTES), ("s3://b/p/q", 3 * SINGLE_PUT_BYTES + 1)] {
        let (bucket, content) = (in_memory(url), &pattern[..size as usize]);
        put(&bucket, content).await.unwrap();
        let (found, pieces) = bucket.read(key(), size / 4..size).await.unwrap();
        assert!(
            found == size && pieces.try_collect::<Vec<_>>().await.unwrap().concat() == content[content.len() / 4..]
        );
        let sums = (size > SINGLE_PUT_BYTES).then(|| content.chunks(256 << 10).map(crc32c::crc32c).collect());
        assert_eq!(bucket.table(key()).await.ok(), sums);
        bucket.clients.store.put(&bucket.path(format!("{}.bak", key())), "other".into()).await.unwrap();
        let objects = listed(&bucket).await;
        assert_eq!((objects[0], objects.len()), (ListedObject { key: key(), size }, 1 + usize::from(sums.is_some())));
        bucket.delete(vec![key(), ObjectKey { is_table: true, ..key() }]).await.unwrap();
        assert_eq!(listed(&bucket).await, []);
    }
}

#[tokio::test]
async fn content_that_fails_at_its_end_or_has_another_size_leaves_no_object() {
    let bucket = in_memory("s3://b");
    for size in [5, 2 * SINGLE_PUT_BYTES] {
        for (length, end) in [(size, Err(io::Error::other("damaged"))), (size, Ok("x".into())), (4, Ok(Bytes::new()))] {
            let content = stream::iter([Ok(vec![0; length as usize].into()), end]);
            assert!(matches!(bucket.put(key(), size, content.boxed(), None).await, Err(BucketError::Source(_))));
            assert_eq!(listed(&bucket).await, []);
        }
    }
}

#[tokio::test]
async fn the_marker_takes_the_probes_and_the_keys_with_it() {
    let bucket = in_memory("s3://b/p");
    assert!(!bucket.check_permissions().await.unwrap());
    bucket.probe(NodeId(1)).await.unwrap();
    assert!(bucket.is_empty().await.unwrap());
    let released = r#"{"cluster_id":"a","epoch":2,"region":"eu"}"#;
    bucket.clients.store.put(&bucket.path("portolan-bucket.json"), released.into()).await.unwrap();
    let marker = BucketMarker { cluster_id: "a".into(), epoch: 2, region: "eu".into(), ..BucketMarker::default() };
    assert_eq!(bucket.marker().await.unwrap(), Some(marker));
    let (key, [old, new]) = (DataKey::generate(), [(); 2].map(|()| MasterKey::generate()));
    let opened = async |master: &MasterKey| {
        bucket.stored_keys(&MasterKeys::parse(master.export().as_bytes()).unwrap()).await.unwrap().len()
    };
    for (master, expected) in [(&old, [1, 0]), (&new, [0, 1])] {
        bucket.store_keys(&[(2, key.clone())], master).await.unwrap();
        assert_eq!([opened(&old).await, opened(&new).await], expected);
    }
    bucket.clients.store.put(&bucket.path("probe/other"), "x".into()).await.unwrap();
    bucket.delete_marker().await.unwrap();
    assert_eq!(bucket.keys("").try_collect::<Vec<_>>().await.unwrap(), [("probe/other".to_owned(), 1)]);
    assert!(!bucket.is_empty().await.unwrap());
}

#[tokio::test]
async fn an_error_has_the_answer_of_the_server_and_only_writes_are_retried() {
    for (status, code, writes) in [
        (500, "InternalError", 3),
        (503, "SlowDown", 3),
        (400, "RequestTimeout", 3),
        (403, "AccessDenied", 1),
        (404, "NoSuchKey", 1),
        (404, "NoSuchBucket", 1),
    ] {
        let (bucket, heads) = scripted(vec![(status, code)]).await;
        let error = bucket.read(key(), 0..1).await.err().unwrap();
        assert_eq!(error.to_string(), format!("read failed: {status} {code}: No."));
        assert_eq!((error.is_not_found(), error.is_throttled()), (code == "NoSuchKey", code == "SlowDown"));
        bucket.probe(NodeId(1)).await.unwrap_err();
        assert_eq!(heads.try_iter().count(), 2);
        put(&bucket, b"blob").await.unwrap_err();
        assert_eq!(heads.try_iter().count(), writes, "{code}");
    }
}

#[tokio::test]
async fn a_retried_write_has_the_whole_signed_payload() {
    let ((bucket, heads), content) = (scripted(vec![(500, ""), (200, "")]).await, vec![7; 2 << 20]);
    put(&bucket, &content).await.unwrap();
    let head = heads.try_iter().last().unwrap();
    assert!(head.contains(&format!("x-amz-content-sha256: {}", Digest::sha256_of(&content).hex())), "{head}");
}

#[tokio::test]
async fn a_missing_key_is_no_error_of_a_bulk_delete() {
    let missing = "<DeleteResult><Error><Key>p/a</Key><Code>NoSuchKey</Code><Message/></Error></DeleteResult>";
    let denied = "<DeleteResult><Error><Key>p/a</Key><Code>AccessDenied</Code><Message/></Error></DeleteResult>";
    for (answer, is_deleted) in [(missing, true), (denied, false)] {
        let (bucket, _heads) = scripted(vec![(200, answer)]).await;
        let deleted = bucket.delete_paths(vec![bucket.path("a"), bucket.path("b")], false).await;
        assert_eq!(deleted.is_ok(), is_deleted, "{deleted:?}");
    }
}

#[tokio::test]
async fn a_completion_that_fails_after_its_status_is_repeated() {
    let failed = "<Error><Code>InternalError</Code></Error>";
    let joined = "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>";
    let (bucket, heads) = scripted(vec![(200, failed), (200, joined)]).await;
    let part = PartId { content_id: "1".to_owned() };
    bucket.clients.multipart.complete_multipart(&bucket.path(key()), &"id".to_owned(), vec![part]).await.unwrap();
    assert_eq!(heads.try_iter().count(), 2);
}

#[tokio::test]
async fn a_virtual_hosted_address_has_the_bucket_in_its_host() {
    let address = async |endpoint: Option<&str>| {
        let endpoint = endpoint.map(str::to_owned);
        let options = BucketOptions { endpoint, is_virtual_hosted: true, ..BucketOptions::default() };
        let bucket = Bucket::open("s3://b/p", &options, Some(KEYS)).map_err(|error| error.to_string())?;
        let (path, lifetime) = (bucket.path("a"), Duration::from_secs(1));
        let signed = bucket.clients.signer.signed_url(http::Method::GET, &path, lifetime).await.unwrap();
        Ok::<_, String>(signed[..url::Position::AfterPath].to_owned())
    };
    assert_eq!(address(Some("https://s3.example.org:9000/")).await.unwrap(), "https://b.s3.example.org:9000/p/a");
    assert_eq!(address(None).await.unwrap(), "https://b.s3.us-east-1.amazonaws.com/p/a");
    assert!(address(Some(UNUSED)).await.unwrap_err().contains("needs a host name"));
}

#[tokio::test]
async fn a_range_beyond_a_truncated_object_returns_its_size() {
    let (bucket, _heads) = scripted(vec![(416, "InvalidRange"), (200, "")]).await;
    let (size, pieces) = bucket.read(key(), 500..600).await.unwrap();
    assert_eq!((size, pieces.count().await), (100, 0));
}

#[tokio::test]
async fn a_write_to_a_silent_server_ends() {
    let (bucket, _heads) = scripted(vec![(0, "")]).await;
    assert_eq!(put(&bucket, b"blob").await.unwrap_err().to_string(), "put failed: no response within 10 s");
}

/// A bucket with one encrypted object.
async fn encrypted(content: &[u8]) -> (Bucket, ObjectKey) {
    let (mut bucket, data_key) = (in_memory("s3://b/p"), DataKey::generate());
    let key = ObjectKey { id: key().id.with_key_number(Some(2)), ..key() };
    let pieces: Vec<_> = content.chunks(300_007).map(Bytes::copy_from_slice).map(Ok).collect();
    bucket.put(key, content.len() as u64, stream::iter(pieces).boxed(), Some(&data_key)).await.unwrap();
    assert!(matches!(read(&bucket, key, 0..0).await, Err(BucketError::UnknownKey(_))));
    bucket.set_keys(Arc::new(move |_| Some(data_key.clone())));
    (bucket, key)
}

async fn read(bucket: &Bucket, key: ObjectKey, range: Range<usize>) -> Result<(usize, Vec<u8>), BucketError> {
    let (size, pieces) = bucket.read(key, range.start as u64..range.end as u64).await?;
    Ok((size as usize, pieces.try_collect::<Vec<_>>().await?.concat()))
}

#[tokio::test]
async fn encrypted_objects_have_plain_sizes_ranges_and_tables() {
    let (pattern, part) = ((0..=250).collect::<Vec<u8>>().repeat(140_000), SINGLE_PUT_BYTES as usize);
    for size in [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, part, part + 1, 2 * part] {
        let content = &pattern[..size];
        let (bucket, key) = encrypted(content).await;
        for range in [size.saturating_sub(1)..size, 0..size, size / 4..size / 2, size / 3..size, 0..size.min(CHUNK)] {
            let found = read(&bucket, key, range.clone()).await.unwrap();
            assert!(found.0 == size && found.1 == content[range.clone()], "{range:?} of {size}");
        }
        let sums = (size > part).then(|| content.chunks(CHUNK).map(crc32c::crc32c).collect());
        assert_eq!(bucket.table(key).await.ok(), sums);
        assert_eq!(listed(&bucket).await[0], ListedObject { key, size: size as u64 });
    }
}

#[tokio::test]
async fn a_flipped_swapped_or_cut_chunk_is_damage() {
    let (bucket, key) = encrypted(&vec![7; 2 * CHUNK]).await;
    let stored = bucket.read_whole(&bucket.path(key), u64::MAX).await.unwrap();
    let changes: [fn(&mut Vec<u8>); 7] = [
        |bytes| bytes[30] ^= 1,
        |bytes| bytes[CHUNK + 500] ^= 1,
        |bytes| *bytes.last_mut().unwrap() ^= 1,
        |bytes| bytes[84..][..2 * (CHUNK + 28)].rotate_left(CHUNK + 28),
        |bytes| bytes.truncate(bytes.len() - 28),
        |bytes| bytes.truncate(CHUNK),
        |bytes| bytes.truncate(10),
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut bytes = stored.to_vec();
        change(&mut bytes);
        bucket.clients.store.put(&bucket.path(key), bytes.into()).await.unwrap();
        assert!(matches!(read(&bucket, key, 0..2 * CHUNK).await, Err(BucketError::Damaged(_))), "case {case}");
    }
    let other = ObjectKey { digest: Digest::sha256_of(b"other"), ..key };
    bucket.clients.store.put(&bucket.path(other), stored.into()).await.unwrap();
    assert!(matches!(read(&bucket, other, CHUNK..CHUNK + 1).await, Err(BucketError::Damaged(_))));
}
