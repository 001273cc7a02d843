//! A VFS shim for SQLite that writes the WAL frames of a transaction with one system call instead of two for each page.
//!
//! Every file is opened by the default VFS. For a WAL file, the methods that depend on its content are then replaced by
//! ones that collect frames (`frames`). The format of the files and the time of each fsync are unchanged.
//!
//! A connection that lives on after a rollback must set `cache_spill = OFF`. Otherwise frames that it has spilled may be
//! written after it has released its lock.

mod frames;

use std::{
    ffi::{CStr, c_char, c_int, c_void},
    ptr, slice,
    sync::OnceLock,
};

use libsqlite3_sys::{
    SQLITE_OK, SQLITE_OPEN_WAL, sqlite3_file, sqlite3_io_methods, sqlite3_vfs, sqlite3_vfs_find, sqlite3_vfs_register,
};

use self::frames::Frames;

/// Registers the shim, once for the process. Returns its name, or `None` if SQLite could not be initialized.
#[must_use]
pub fn register() -> Option<&'static str> {
    static IS_REGISTERED: OnceLock<bool> = OnceLock::new();
    // SAFETY: the default VFS lives as long as the process, and so does the leaked copy. The copy keeps `pAppData`, which
    // the default's other methods expect.
    let is_registered = IS_REGISTERED.get_or_init(|| unsafe {
        let Some(default) = sqlite3_vfs_find(ptr::null()).as_ref() else { return false };
        let Some(open_file) = default.xOpen else { return false };
        let shim = sqlite3_vfs { pNext: ptr::null_mut(), zName: NAME.as_ptr(), xOpen: Some(open), ..*default };
        let shim = Box::into_raw(Box::new(Shim { vfs: shim, open_file }));
        sqlite3_vfs_register(shim.cast(), 0) == SQLITE_OK
    });
    NAME.to_str().ok().filter(|_| *is_registered)
}

const NAME: &CStr = c"meridian";

/// The registered VFS, followed by the default's way to open a file.
#[repr(C)]
struct Shim {
    vfs: sqlite3_vfs,
    open_file: unsafe extern "C" fn(*mut sqlite3_vfs, *const c_char, *mut sqlite3_file, c_int, *mut c_int) -> c_int,
}

/// What the `pMethods` of an open WAL file points to: its methods, followed by its state.
#[repr(C)]
struct Wal {
    methods: sqlite3_io_methods,
    original: *const sqlite3_io_methods,
    frames: Frames,
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    // SAFETY: SQLite passes the VFS that was registered, which begins a `Shim`. A file that was opened has methods.
    unsafe {
        let code = ((*vfs.cast::<Shim>()).open_file)(vfs, name, file, flags, out_flags);
        if code == SQLITE_OK && flags & SQLITE_OPEN_WAL != 0 {
            let original = (*file).pMethods;
            let methods = sqlite3_io_methods {
                xClose: Some(close),
                xRead: Some(read),
                xWrite: Some(write),
                xTruncate: Some(truncate),
                xSync: Some(sync),
                xFileSize: Some(file_size),
                ..*original
            };
            (*file).pMethods = Box::into_raw(Box::new(Wal { methods, original, frames: Frames::default() })).cast();
        }
        code
    }
}

/// Gives `work` the collected frames of a file, and the means to write to it.
///
/// # Safety
///
/// `file` was opened by [`open`] as a WAL file, and is not closed. SQLite calls one method of a file at a time.
unsafe fn with_frames(
    file: *mut sqlite3_file,
    work: impl FnOnce(&mut Frames, &dyn Fn(&[u8], i64) -> Result<(), c_int>) -> Result<(), c_int>,
) -> c_int {
    // SAFETY: by the contract above, `pMethods` points to a `Wal` whose frames nothing else is using.
    unsafe {
        let wal = (*file).pMethods.cast::<Wal>().cast_mut();
        let write = (*(*wal).original).xWrite.expect("every file has this method");
        let sink = |data: &[u8], offset| match write(file, data.as_ptr().cast(), data.len() as c_int, offset) {
            SQLITE_OK => Ok(()),
            code => Err(code),
        };
        work(&mut (*wal).frames, &sink).err().unwrap_or(SQLITE_OK)
    }
}

unsafe extern "C" fn write(file: *mut sqlite3_file, data: *const c_void, length: c_int, offset: i64) -> c_int {
    // SAFETY: only WAL files have this method, and SQLite passes `length` readable bytes.
    unsafe {
        let data = slice::from_raw_parts(data.cast(), length as usize);
        with_frames(file, |frames, sink| frames.write(data, offset, sink))
    }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: only WAL files have this method, and it is the last that SQLite calls. Frames that are still collected
    // belong to no committed transaction.
    unsafe {
        let wal = Box::from_raw((*file).pMethods.cast::<Wal>().cast_mut());
        (*file).pMethods = wal.original;
        (*wal.original).xClose.expect("every file has this method")(file)
    }
}

/// Defines a method that writes the collected frames, and then calls the original.
macro_rules! after_flush {
    ($name:ident, $method:ident, $($argument:ident: $type:ty),*) => {
        unsafe extern "C" fn $name(file: *mut sqlite3_file, $($argument: $type),*) -> c_int {
            // SAFETY: only WAL files have this method, and the arguments are passed on as they came.
            unsafe {
                let original = (*(*file).pMethods.cast::<Wal>()).original;
                match with_frames(file, |frames, sink| frames.flush(sink)) {
                    SQLITE_OK => (*original).$method.expect("every file has this method")(file, $($argument),*),
                    code => code,
                }
            }
        }
    };
}

after_flush!(read, xRead, buffer: *mut c_void, length: c_int, offset: i64);
after_flush!(truncate, xTruncate, size: i64);
after_flush!(sync, xSync, flags: c_int);
after_flush!(file_size, xFileSize, size: *mut i64);
