//! Prints the sizes and CPU times of the deltas from `FOLDER/SERIES/1.ENCODER` to `FOLDER/SERIES/2.ENCODER`.
//!
//! Usage: `cargo run --release -p portolan-delta --example delta_series FOLDER`. Needs Linux and `gzip`.
#![expect(clippy::print_stdout, reason = "the tables are the result")]

use portolan_delta::{BlobProbe, DeltaDecoder, DeltaEncoder};
use std::error::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The first six write gzip.
const ENCODERS: [&str; 8] = ["go6", "zlib", "kp6", "pgzip", "go1", "kp1", "tar", "zstd"];

struct MeasuredDelta {
    blob_bytes: usize,
    delta_bytes: usize,
    passes_probe: bool,
    send_seconds: f64,
    receive_seconds: f64,
}

fn main() -> Result<(), Box<dyn Error>> {
    let folder = std::env::args().nth(1).ok_or("usage: delta_series FOLDER")?;
    let mut folders: Vec<PathBuf> = fs::read_dir(folder)?.flatten().map(|entry| entry.path()).collect();
    folders.retain(|series| series.join("2.tar").exists());
    folders.sort();
    println!("Deltas in kB; with *, the probe refuses the base. CPU time in s per GB of the gzip blobs.\n");
    println!("| series | {} | send | receive | gzip -6 |", ENCODERS.join(" | "));
    println!("|---|{}", "--:|".repeat(ENCODERS.len() + 3));
    for series in folders {
        print!("| {} |", series.file_name().unwrap_or_default().display());
        let mut deltas = Vec::new();
        for encoder in ENCODERS {
            let delta = measure(&series.join(format!("2.{encoder}")), &series.join(format!("1.{encoder}")))?;
            print!(" {}{} |", delta.delta_bytes.div_ceil(1000), if delta.passes_probe { "" } else { "*" });
            deltas.push(delta);
        }
        let mean = |value: fn(&MeasuredDelta) -> f64| deltas[..6].iter().map(value).sum::<f64>() / 6.0;
        let gigabytes = mean(|delta| delta.blob_bytes as f64) / 1e9;
        let gzip = gzip_seconds(&series.join("2.tar"))?;
        for seconds in [mean(|delta| delta.send_seconds), mean(|delta| delta.receive_seconds), gzip] {
            print!(" {:.1} |", seconds / gigabytes);
        }
        println!();
    }
    Ok(())
}

fn measure(blob: &Path, base: &Path) -> Result<MeasuredDelta, Box<dyn Error>> {
    let open = |path: &Path| File::open(path).map(Box::new).map_err(|error| format!("{}: {error}", path.display()));
    let passes_probe = BlobProbe::read(open(blob)?)?.best_base(&[BlobProbe::read(open(base)?)?]).is_some();
    let expected = fs::read(blob)?;

    let start = own_seconds()?;
    let mut encoder = DeltaEncoder::new(open(blob)?, open(base)?, open(base)?);
    let mut segments = Vec::new();
    while let Some(segment) = encoder.next_segment()? {
        segments.push(segment);
    }
    let sent = own_seconds()?;
    let mut decoder = DeltaDecoder::new(open(base)?, expected.len() as u64);
    let mut rest = expected.as_slice();
    for segment in &segments {
        rest = rest.strip_prefix(decoder.decode(segment)?.as_slice()).ok_or("the rebuilt blob differs")?;
    }
    assert!(rest.is_empty() && decoder.is_complete());
    Ok(MeasuredDelta {
        blob_bytes: expected.len(),
        delta_bytes: segments.iter().map(Vec::len).sum(),
        passes_probe,
        send_seconds: sent - start,
        receive_seconds: own_seconds()? - sent,
    })
}

fn gzip_seconds(tar: &Path) -> Result<f64, Box<dyn Error>> {
    let start = children_seconds()?;
    let status = Command::new("gzip").arg("-6").stdin(File::open(tar)?).stdout(Stdio::null()).status()?;
    assert!(status.success(), "gzip failed with {status}");
    Ok(children_seconds()? - start)
}

fn own_seconds() -> Result<f64, Box<dyn Error>> {
    // The kernel updates the counter when it schedules.
    std::thread::yield_now();
    let counters = fs::read_to_string("/proc/self/schedstat")?;
    Ok(counters.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e9)
}

/// The fields `cutime` and `cstime` of proc_pid_stat(5).
fn children_seconds() -> Result<f64, Box<dyn Error>> {
    let fields = fs::read_to_string("/proc/self/stat")?;
    Ok(fields.split(' ').skip(15).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}
