//! `rot NODE`: flipped bits in blob files whose blobs another intact node has too. Sizes and time stamps stay the same.
//! A node may serve such a file until it verifies it again, unless it verifies each read (`storage.verify_reads =
//! always`).

use super::arguments::{Arguments, Parameter};
use super::effect::Effect;
use super::kind::{FaultKind, Reach};
use super::world::World;
use portolan_test_kit::data_folder::{BlobFile, blob_files};
use portolan_test_kit::{Result, wait};
use rand::RngExt;
use rand::seq::IteratorRandom;
use std::collections::BTreeSet;
use std::fs::{self, File, FileTimes};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::Duration;

/// Maximum number of damaged files.
const MAX_FILES: usize = 3;

/// Maximum number of flipped bits per file.
const MAX_BITS: usize = 8;

/// Time limit for a node to fetch a damaged blob again. It may expire while the other nodes with a copy are stopped.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(15);

/// A flipped bit.
struct Bit {
    file: BlobFile,
    /// The damaged file. A conversion may put an intact one in its place.
    handle: File,
    offset: u64,
    mask: u8,
}

/// See the module.
pub(super) struct Rot;

/// All flipped bits of a fault.
pub(super) struct FlippedBits {
    node: usize,
    bits: Vec<Bit>,
}

impl FaultKind for Rot {
    const NAME: &'static str = "rot";
    const EFFECT: &'static str = "flipped bits in blob files";
    const PARAMETERS: &'static [Parameter] = &[Parameter::Node];
    const REACH: Reach = Reach::BlobFiles;
    type Undo = FlippedBits;

    fn is_possible(arguments: &Arguments, world: &World<'_>) -> bool {
        world.node_in(arguments).and_then(|node| redundant_files(world, node)).is_ok_and(|files| !files.is_empty())
    }

    async fn inject(arguments: &Arguments, world: &mut World<'_>) -> Result<(Effect, FlippedBits)> {
        let node = world.node_in(arguments)?;
        let redundant_files = redundant_files(world, node)?;
        let rng = &mut world.rng;
        let count = rng.random_range(1..=MAX_FILES);
        let mut chosen = redundant_files.into_iter().sample(rng, count);
        chosen.sort();
        let mut bits: Vec<Bit> = Vec::new();
        for file in &chosen {
            // The file was reclaimed or converted, or is empty.
            let Ok(handle) = File::options().read(true).write(true).open(&file.path) else { continue };
            let Some(metadata) = handle.metadata().ok().filter(|metadata| metadata.len() > 0) else { continue };
            for _ in 0..rng.random_range(1..=MAX_BITS) {
                let (offset, mask) = (rng.random_range(0..metadata.len()), 1 << rng.random_range(0..8));
                // A bit that is flipped twice would be unchanged.
                if !bits.iter().any(|bit| bit.file == *file && (bit.offset, bit.mask) == (offset, mask)) {
                    bits.push(Bit { file: file.clone(), handle: handle.try_clone()?, offset, mask });
                }
            }
        }
        for bit in &bits {
            flip(bit)?;
        }
        if bits.is_empty() {
            return Err("no other intact node has a copy of its blobs".into());
        }
        let names: Vec<_> = chosen.iter().filter_map(|file| Some(file.path.file_name()?.to_string_lossy())).collect();
        let description = format!("{} bits flipped in {}", bits.len(), names.join(", "));
        Ok((Effect { damaged: vec![node], ..Effect::new(description) }, FlippedBits { node, bits }))
    }

    /// Flips the bits back in files whose damage no node has detected. Detected files are gone: waits until the node
    /// has the blob again, unless no repository needs it.
    async fn heal(flipped: FlippedBits, world: &mut World<'_>, effect: &mut Effect) -> Result<()> {
        let detected: Vec<_> = flipped.bits.iter().filter(|bit| !is_in_place(bit) || flip(bit).is_err()).collect();
        let data = &world.cluster.nodes()[flipped.node].data;
        let repaired = wait::until("the damaged files to be repaired", REPAIR_TIMEOUT, async || {
            let present = blob_files(data).map_err(|error| error.to_string())?;
            let exists = |bit: &Bit| present.iter().any(|file| file.digest == bit.file.digest);
            // A blob that was collected meanwhile is gone on all nodes, and needs no repair.
            let all = world.cluster.nodes().iter().flat_map(|node| blob_files(&node.data).unwrap_or_default());
            let stored: BTreeSet<_> = all.map(|file| file.digest).collect();
            let missing = detected.iter().filter(|bit| !exists(bit) && stored.contains(&bit.file.digest)).count();
            if missing == 0 { Ok(()) } else { Err(format!("{missing} are missing")) }
        })
        .await;
        let result = if repaired.is_ok() { "repaired the files" } else { "did not repair the files" };
        effect.damage_remains = repaired.is_err();
        if !detected.is_empty() {
            effect.description += &format!("; the node detected {} of them and {result}", detected.len());
        }
        world.cluster.wait_ready(flipped.node).await
    }
}

/// Blob files of a node whose blobs another running, intact node has too. Damage to the only copy would be a loss that
/// the node cannot prevent.
pub(super) fn redundant_files(world: &World<'_>, node: usize) -> Result<Vec<BlobFile>> {
    let nodes = world.cluster.nodes();
    let mut elsewhere = BTreeSet::new();
    for other in (0..nodes.len()).filter(|other| *other != node && world.is_intact(*other)) {
        elsewhere.extend(blob_files(&nodes[other].data)?.into_iter().map(|file| file.digest));
    }
    let mut own = blob_files(&nodes[node].data)?;
    own.retain(|file| elsewhere.contains(&file.digest));
    // A slow conversion must not spare the encrypted files.
    if own.iter().any(BlobFile::is_encrypted) {
        own.retain(BlobFile::is_encrypted);
    }
    Ok(own)
}

fn is_in_place(bit: &Bit) -> bool {
    matches!((fs::metadata(&bit.file.path), bit.handle.metadata()), (Ok(named), Ok(open)) if named.ino() == open.ino())
}

fn flip(bit: &Bit) -> std::io::Result<()> {
    let file = &bit.handle;
    let times = file.metadata()?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, bit.offset)?;
    file.write_all_at(&[byte[0] ^ bit.mask], bit.offset)?;
    file.set_times(FileTimes::new().set_accessed(times.accessed()?).set_modified(times.modified()?))
}
