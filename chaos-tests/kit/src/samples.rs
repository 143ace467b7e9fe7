//! Searches files for samples of pushed bytes, to check whether they are stored as plain text.

use crate::image::Image;
use memchr::memmem::Finder;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Length of a sample. It fits into the unhashed rest of an upload, which has up to 63 bytes.
pub const SAMPLE_BYTES: usize = 24;

/// Distance between two samples: one per chunk of a blob.
const STEP_BYTES: usize = 256 << 10;

/// Short pieces of some contents, each with the name of its content.
#[derive(Clone, Default)]
pub struct Samples(Vec<(String, Finder<'static>)>);

impl Samples {
    /// Samples of the layers and configurations of images, named by their digests.
    #[must_use]
    pub fn of<'a>(images: impl IntoIterator<Item = &'a Image>) -> Self {
        let mut samples = Self::default();
        for blob in images.into_iter().flat_map(Image::blobs) {
            samples.add(&blob.digest.to_string(), &blob.bytes);
        }
        samples
    }

    /// Adds the middle of each chunk of a content, and its last bytes.
    pub fn add(&mut self, name: &str, bytes: &[u8]) {
        let middles = bytes.chunks(STEP_BYTES).filter_map(|chunk| chunk[chunk.len() / 2..].first_chunk());
        for sample in middles.chain(bytes.last_chunk::<SAMPLE_BYTES>()) {
            self.0.push((name.to_owned(), Finder::new(sample).into_owned()));
        }
    }

    /// The names of all contents.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.names_with(|_| true)
    }

    /// The names of the contents that have a sample in these bytes.
    #[must_use]
    pub fn found_in(&self, bytes: &[u8]) -> Vec<&str> {
        self.names_with(|sample| sample.find(bytes).is_some())
    }

    fn names_with(&self, is_wanted: impl Fn(&Finder) -> bool) -> Vec<&str> {
        let wanted = self.0.iter().filter(|(_, sample)| is_wanted(sample));
        let mut names: Vec<_> = wanted.map(|(name, _)| name.as_str()).collect();
        names.dedup();
        names
    }

    /// The files at or below a path that have a sample, each with the name of the content. Skips files that disappear.
    ///
    /// # Errors
    /// When the path does not exist, or a file cannot be read.
    pub fn search(&self, path: &Path) -> io::Result<Vec<(PathBuf, &str)>> {
        let (kind, mut found) = (fs::symlink_metadata(path)?, Vec::new());
        if kind.is_file() {
            found.extend(self.found_in(&fs::read(path)?).into_iter().map(|name| (path.to_owned(), name)));
        } else if kind.is_dir() {
            for entry in fs::read_dir(path)? {
                match self.search(&entry?.path()) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    other => found.extend(other?),
                }
            }
        }
        Ok(found)
    }

    /// # Errors
    /// When a file below the folder has a sample.
    pub fn check_absent(&self, folder: &Path) -> crate::Result<()> {
        let found = self.search(folder)?;
        if found.is_empty() { Ok(()) } else { Err(format!("files with plain text: {found:?}").into()) }
    }

    /// # Errors
    /// Unless the files below the folder have a sample of each content.
    pub fn check_present(&self, folder: &Path) -> crate::Result<()> {
        let (found, mut missing) = (self.search(folder)?, self.names());
        missing.retain(|name| found.iter().all(|(_, other)| other != name));
        if missing.is_empty() { Ok(()) } else { Err(format!("{} lacks {missing:?}", folder.display()).into()) }
    }
}
