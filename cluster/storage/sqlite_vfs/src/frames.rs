//! Decides which writes to a WAL file may wait for the next.
//!
//! SQLite writes each frame with two calls: a header of 24 bytes, then the page. No other connection reads a frame before
//! the commit frame of its transaction is written. So consecutive frames are collected until that one is complete, and
//! an error reaches SQLite before the transaction counts as committed.

/// The collected bytes, which are contiguous in the file.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    offset: i64,
    /// Whether the page that comes next is that of a commit frame; `None` if no page is expected.
    is_commit: Option<bool>,
}

impl Frames {
    /// Collects or writes `data`. `sink` writes to the file.
    pub(crate) fn write<E>(
        &mut self,
        data: &[u8],
        offset: i64,
        mut sink: impl FnMut(&[u8], i64) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_next = offset == self.offset + self.bytes.len() as i64;
        let follows_header = self.is_commit.take().filter(|_| is_next);
        if !is_next || MAX_BYTES < self.bytes.len() + data.len() {
            self.flush(&mut sink)?;
            self.offset = offset;
        }
        self.bytes.extend_from_slice(data);
        match follows_header {
            // In a commit frame, the second word of the header is the size of the database.
            None if data.len() == HEADER_BYTES => self.is_commit = Some(data[4..8] != [0; 4]),
            Some(false) => {}
            Some(true) | None => self.flush(sink)?,
        }
        Ok(())
    }

    /// Writes what was collected. After an error it is discarded, as SQLite discards the transaction.
    pub(crate) fn flush<E>(&mut self, mut sink: impl FnMut(&[u8], i64) -> Result<(), E>) -> Result<(), E> {
        let written = if self.bytes.is_empty() { Ok(()) } else { sink(&self.bytes, self.offset) };
        self.offset += self.bytes.len() as i64;
        self.bytes.clear();
        written
    }
}

const HEADER_BYTES: usize = 24;
/// SQLite's Unix VFS writes less than 128 KiB at a time, and a page has at most 64 KiB.
const MAX_BYTES: usize = (128 << 10) - 1;

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: usize = 2048;
    const FRAME: usize = HEADER_BYTES + PAGE;

    /// The offsets and lengths that reach the file.
    fn calls(writes: impl IntoIterator<Item = (usize, Vec<u8>)>) -> Vec<(usize, usize)> {
        let (mut frames, mut calls) = (Frames::default(), Vec::new());
        for (offset, data) in writes {
            let sink = |data: &[u8], offset: i64| {
                calls.push((offset as usize, data.len()));
                Ok::<(), ()>(())
            };
            frames.write(&data, offset as i64, sink).unwrap();
        }
        calls
    }

    fn frame(number: usize, is_commit: bool) -> [(usize, Vec<u8>); 2] {
        let (offset, mut header) = (32 + number * FRAME, vec![0; HEADER_BYTES]);
        header[7] = is_commit.into();
        [(offset, header), (offset + HEADER_BYTES, vec![1; PAGE])]
    }

    #[test]
    fn a_transaction_is_one_write_that_ends_with_its_commit_frame() {
        let frames = [frame(0, false), frame(1, false), frame(2, true), frame(3, true), frame(4, false)];
        let writes = [(0, vec![9; 32])].into_iter().chain(frames.into_iter().flatten());
        assert_eq!(calls(writes), [(0, 32), (32, 3 * FRAME), (32 + 3 * FRAME, FRAME)]);
    }

    #[test]
    fn a_large_transaction_is_written_whole_in_parts_that_the_file_accepts() {
        let calls = calls((0..200).flat_map(|number| frame(number, number == 199)));
        assert!(calls.len() == 4 && calls.iter().all(|(_, length)| *length <= MAX_BYTES), "{calls:?}");
        let end = calls.iter().try_fold(32, |end, (offset, length)| (end == *offset).then_some(end + length));
        assert_eq!(end, Some(32 + 200 * FRAME));
    }

    #[test]
    fn a_page_that_is_overwritten_follows_the_frames_before_it() {
        let [_, page] = frame(0, false);
        let writes = [frame(0, false), frame(1, false)].into_iter().flatten().chain([page]);
        assert_eq!(calls(writes), [(32, 2 * FRAME), (32 + HEADER_BYTES, PAGE)]);
    }

    #[test]
    fn an_error_is_returned_with_the_commit_frame_and_nothing_is_left() {
        let (mut frames, [header, page]) = (Frames::default(), frame(0, true));
        assert_eq!(frames.write(&header.1, header.0 as i64, |_, _| Err("full")), Ok(()));
        assert_eq!(frames.write(&page.1, page.0 as i64, |_, _| Err("full")), Err("full"));
        assert_eq!(frames.flush(|_, _| Err("again")), Ok(()));
    }
}
