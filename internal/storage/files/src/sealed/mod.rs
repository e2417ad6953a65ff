//! The formats that find unsorted records in sealed WAL files. `docs/internals/formats/wal.md` describes them.

mod directory;
mod list;

pub use self::{
    directory::{Cursor, Directory, Found, SealedBatch, directory_number, directory_path},
    list::{SealedFile, Unsorted, files_from, has_directory, needed_files},
};
