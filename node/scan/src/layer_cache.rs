//! Takes Trivy's analysis of the layers out of the folder of one scan, and puts it into that of another.

use crate::error::TrivyError;
use crate::job::JobFolder;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use rustix::fs::{Mode, OFlags, openat};
use std::fs::File;
use std::io::{self, Read};

pub const LAYER_CACHE_TYPE: &str = "application/vnd.portolan.trivy.cache.v1+gzip";
/// The file that [`JobFolder::unpack_cache`] reads.
pub const PACKED_CACHE: &str = "fanal.db.gz";
const CACHE: &str = "cache/fanal/fanal.db";
const CACHE_BYTES: u64 = 1 << 30;
const PACKED_BYTES: u64 = 64 << 20;

impl JobFolder {
    /// Returns `None` if Trivy has written no cache. Blocks.
    ///
    /// # Errors
    /// `Io` or `TooLarge`.
    pub fn pack_cache(&self) -> Result<Option<Bytes>, TrivyError> {
        let failed = TrivyError::io("read the cache of Trivy");
        let file = match self.open_inside(CACHE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(failed)?,
        };
        if file.metadata().map_err(failed)?.len() > CACHE_BYTES {
            return Err(TrivyError::TooLarge { what: "the cache of Trivy", limit: CACHE_BYTES });
        }
        let (encoder, mut packed) = (GzEncoder::new(file.take(CACHE_BYTES), Compression::default()), Vec::new());
        if encoder.take(PACKED_BYTES + 1).read_to_end(&mut packed).map_err(failed)? as u64 > PACKED_BYTES {
            return Err(TrivyError::TooLarge { what: "the compressed cache of Trivy", limit: PACKED_BYTES });
        }
        Ok(Some(packed.into()))
    }

    /// # Errors
    /// `Io`.
    pub async fn unpack_cache(&self) -> Result<(), TrivyError> {
        let (from, to) = (self.path.join(PACKED_CACHE), self.path.join(CACHE));
        let unpack = move || io::copy(&mut GzDecoder::new(File::open(from)?).take(CACHE_BYTES), &mut File::create(to)?);
        let written = tokio::task::spawn_blocking(unpack).await.unwrap_or_else(|error| Err(error.into()));
        written.map(drop).map_err(TrivyError::io("write the cache of Trivy"))
    }

    /// Follows no link, because Trivy could make the node publish a file that the sandbox hides.
    fn open_inside(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        name.split('/')
            .try_fold(File::open(&self.path)?, |above, part| Ok(openat(above, part, flags, Mode::empty())?.into()))
    }
}
