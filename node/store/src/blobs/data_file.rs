//! The file with the bytes of a blob or a part, plain or encrypted. Its users see plain bytes and offsets.
//!
//! An encrypted file grows by whole chunks, so that acknowledged bytes are never overwritten. The bytes after them are
//! the tail, which stays in memory and in the state file of the part until the file is complete.

use super::forms::{FileForms, corrupt, in_any_form, is_encrypted};
use crate::error::StoreError;
use crate::files;
use bytes::Bytes;
use parking_lot::Mutex;
use portolan_cipher::{CHUNK_BYTES, CipherError, FileCipher, HEADER_BYTES, chunk_offset, plain_size, stored_size};
use portolan_keyring::DataKey;
use portolan_oci::Digest;
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, pread, pwritev};
use std::fs::{File, Metadata};
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Number of pieces per system call.
const PIECES_PER_WRITE: usize = 64;

#[derive(Debug)]
pub(super) struct DataFile {
    pub(super) raw: File,
    pub(super) path: PathBuf,
    cipher: Option<Box<FileCipher>>,
    /// Present if the file is encrypted and grows sequentially.
    tail: Mutex<Option<FileTail>>,
}

/// The beginning of the chunk with this index.
#[derive(Clone, Debug, Default)]
pub(super) struct FileTail {
    pub(super) index: u64,
    pub(super) bytes: Vec<u8>,
}

impl FileTail {
    pub(super) const fn end(&self) -> u64 {
        self.index * CHUNK_BYTES + self.bytes.len() as u64
    }

    /// Returns the tail of a file of this length, which may have got further chunks since this tail was saved.
    pub(super) fn updated(self, stored_bytes: u64) -> Self {
        let index = stored_bytes.saturating_sub(HEADER_BYTES) / (chunk_offset(1) - HEADER_BYTES);
        if index > self.index { Self { index, bytes: Vec::new() } } else { self }
    }
}

impl DataFile {
    pub(super) const fn plain(raw: File, path: PathBuf) -> Self {
        Self { raw, path, cipher: None, tail: Mutex::new(None) }
    }

    /// Begins an empty file.
    pub(super) fn begin(raw: File, path: PathBuf, key: Option<&DataKey>) -> Result<Self, StoreError> {
        let file = Self { cipher: key.map(|key| Box::new(FileCipher::create(key))), ..Self::plain(raw, path) };
        let header = file.cipher.as_ref().map(|cipher| cipher.header("")).unwrap_or_default();
        file.raw.write_all_at(&header, 0).map_err(|source| files::io("writing", &file.path, source))?;
        Ok(file)
    }

    /// Opens a blob file, given the path of its plain form.
    pub(super) fn open(forms: &FileForms, plain: &Path, digest: &Digest) -> Result<Self, StoreError> {
        in_any_form(plain, |path| Self::open_form(forms, path, digest))
    }

    pub(super) fn open_form(forms: &FileForms, path: &Path, digest: &Digest) -> Result<Self, StoreError> {
        let file = Self::plain(files::open(path)?, path.to_owned());
        if is_encrypted(path) { file.unlock(forms, Some(digest)) } else { Ok(file) }
    }

    /// Reads the header of an encrypted file. A part has no digest yet.
    pub(super) fn unlock(self, forms: &FileForms, digest: Option<&Digest>) -> Result<Self, StoreError> {
        let header = self.read_stored(0, as_length(HEADER_BYTES))?;
        let cipher = match digest {
            Some(digest) => FileCipher::open(&header, &digest.to_string(), |id| forms.keyring.get(id)),
            None => FileCipher::resume(&header, |id| forms.keyring.get(id)),
        };
        Ok(Self { cipher: Some(Box::new(cipher.map_err(|error| forms.failure(&self.path, error))?)), ..self })
    }

    /// Lets the file grow sequentially, after this tail.
    pub(super) fn with_tail(self, tail: FileTail) -> Self {
        Self { tail: Mutex::new(self.is_encrypted().then_some(tail)), ..self }
    }

    pub(super) fn tail(&self) -> FileTail {
        self.tail.lock().clone().unwrap_or_default()
    }

    pub(super) const fn is_encrypted(&self) -> bool {
        self.cipher.is_some()
    }

    pub(super) fn metadata(&self) -> Result<Metadata, StoreError> {
        self.raw.metadata().map_err(|source| files::io("reading the size of", &self.path, source))
    }

    /// Returns the length of the blob in a complete file.
    pub(super) fn size(&self, metadata: &Metadata) -> Result<u64, StoreError> {
        let size = if self.is_encrypted() { plain_size(metadata.len()) } else { Some(metadata.len()) };
        size.ok_or_else(|| corrupt(&self.path, &CipherError::Truncated))
    }

    /// Returns the length on the disk of a part with so many bytes.
    pub(super) fn stored_len(&self, length: u64) -> u64 {
        match self.cipher {
            None => length,
            Some(_) if self.tail.lock().is_none() && !length.is_multiple_of(CHUNK_BYTES) => stored_size(length),
            Some(_) => chunk_offset(length / CHUNK_BYTES),
        }
    }

    /// Reads `length` bytes, fewer at the end of the file.
    pub(super) fn read(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        let Some(cipher) = &self.cipher else { return self.read_stored(offset, length).map(Bytes::from) };
        let (first, mut end) = (offset / CHUNK_BYTES, offset.saturating_add(length as u64).div_ceil(CHUNK_BYTES));
        let mut tail = Vec::new();
        if let Some(current) = self.tail.lock().as_ref().filter(|tail| tail.index < end) {
            if current.index < first {
                return Ok(Bytes::new());
            }
            (end, tail) = (current.index, current.bytes.clone());
        }
        let stored = self.read_stored(chunk_offset(first), as_length(chunk_offset(end) - chunk_offset(first)))?;
        let mut plain = cipher.decrypt_chunks(first, stored).map_err(|error| corrupt(&self.path, &error))?;
        plain.append(&mut tail);
        let start = as_length(offset % CHUNK_BYTES).min(plain.len());
        let end = start.saturating_add(length).min(plain.len());
        // Callers keep small blobs in memory, and count their length. These must not hold the buffer of a chunk.
        let is_small = end - start < plain.capacity() / 4;
        Ok(if is_small { Bytes::copy_from_slice(&plain[start..end]) } else { Bytes::from(plain).slice(start..end) })
    }

    fn read_stored(&self, offset: u64, length: usize) -> Result<Vec<u8>, StoreError> {
        let mut buffer: Vec<u8> = Vec::with_capacity(length);
        while buffer.len() < length {
            let at = offset + buffer.len() as u64;
            match pread(&self.raw, spare_capacity(&mut buffer), at) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(files::io("reading", &self.path, error.into())),
            }
        }
        // The allocator may provide more capacity than requested.
        buffer.truncate(length);
        Ok(buffer)
    }

    /// Appends to a file that grows sequentially, or writes one chunk of another. An error leaves the tail unchanged.
    pub(super) fn write(&self, pieces: &[impl AsRef<[u8]>], offset: u64) -> io::Result<()> {
        let Some(cipher) = &self.cipher else { return write_pieces(&self.raw, pieces, offset) };
        let mut stored = Vec::new();
        let mut write_chunk = |index, chunk: &[&[u8]]| {
            stored.clear();
            cipher.encrypt_pieces(index, chunk, &mut stored);
            self.raw.write_all_at(&stored, chunk_offset(index))
        };
        let mut locked = self.tail.lock();
        let Some(tail) = &mut *locked else {
            drop(locked);
            return write_chunk(offset / CHUNK_BYTES, &pieces.iter().map(AsRef::as_ref).collect::<Vec<_>>());
        };
        let (mut index, mut room) = (tail.index, as_length(CHUNK_BYTES) - tail.bytes.len());
        let mut chunk = vec![&tail.bytes[..]];
        for mut piece in pieces.iter().map(AsRef::as_ref) {
            while let Some(filling) = piece.split_off(..room) {
                chunk.push(filling);
                write_chunk(index, &chunk)?;
                chunk.clear();
                (index, room) = (index + 1, as_length(CHUNK_BYTES));
            }
            chunk.push(piece);
            room -= piece.len();
        }
        if index == tail.index {
            pieces.iter().for_each(|piece| tail.bytes.extend_from_slice(piece.as_ref()));
        } else {
            *tail = FileTail { index, bytes: chunk.concat() };
        }
        Ok(())
    }

    /// Writes all bytes again, so that the next sync covers them even if one has failed before: the kernel does not
    /// repeat a failed write.
    pub(super) fn rewrite(&self) -> Result<(), StoreError> {
        (0..self.metadata()?.len()).step_by(as_length(CHUNK_BYTES)).try_for_each(|offset| {
            let bytes = self.read_stored(offset, as_length(CHUNK_BYTES))?;
            self.raw.write_all_at(&bytes, offset).map_err(|source| files::io("writing", &self.path, source))
        })
    }

    /// Writes the short last chunk of an encrypted file, and binds the file to its digest. It can still grow if it does
    /// not become a blob.
    pub(super) fn complete(&self, digest: &Digest, size: u64) -> Result<(), StoreError> {
        let Some(cipher) = &self.cipher else { return Ok(()) };
        let (index, tail, mut last) = (size / CHUNK_BYTES, self.tail().bytes, Vec::new());
        // Otherwise the last chunk has arrived like the others.
        if tail.len() as u64 == size % CHUNK_BYTES {
            cipher.encrypt_chunk(index, &tail, &mut last);
        }
        self.raw
            .write_all_at(&last, chunk_offset(index))
            .and_then(|()| self.raw.write_all_at(&cipher.header(&digest.to_string()), 0))
            .map_err(|source| files::io("writing", &self.path, source))
    }
}

pub(super) fn as_length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn write_pieces(file: &File, pieces: &[impl AsRef<[u8]>], mut offset: u64) -> io::Result<()> {
    for group in pieces.chunks(PIECES_PER_WRITE) {
        let slices: Vec<IoSlice<'_>> = group.iter().map(|piece| IoSlice::new(piece.as_ref())).collect();
        let mut written = loop {
            match pwritev(file, &slices, offset) {
                Ok(written) => break written,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        };
        // A full disk or a signal can cut a write short. The rest is then written piece by piece, which returns the
        // error of a full disk.
        for piece in group.iter().map(AsRef::as_ref) {
            let done = written.min(piece.len());
            written -= done;
            offset += done as u64;
            file.write_all_at(&piece[done..], offset)?;
            offset += (piece.len() - done) as u64;
        }
    }
    Ok(())
}
