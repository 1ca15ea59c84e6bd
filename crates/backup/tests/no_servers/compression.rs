//! The size of an archive.

use std::io::Write;

use flate2::Compression;
use flate2::write::DeflateEncoder;
use rivven_backup::format::avro::Writer;

use crate::made::{noise, records};

#[test]
fn values_that_cannot_be_compressed_do_not_grow() {
    let [plain, packed] = [0, 1].map(|level| {
        let mut writer = Writer::new(&[], level);
        (0..20).for_each(|offset| writer.add(&noise(offset)).unwrap());
        writer.finish().unwrap().len()
    });
    assert!(packed < plain + 100, "{packed} and {plain} bytes");
}

/// The name of a file has its hash, so concurrent runs share a file only if they write the same bytes.
#[test]
fn the_bytes_of_a_file_do_not_depend_on_the_files_before_it() {
    const MARK: usize = 16;
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..200 {
        let first = random.u64(..1000);
        let records = records(first..first + random.u64(5..60));
        let file = |level| {
            let mut writer = Writer::new(&[], level);
            records.iter().for_each(|it| writer.add(it).unwrap());
            writer.finish().unwrap()
        };
        // The one block ends the file, and follows the header's mark and two numbers.
        let plain = file(0);
        let (plain, mark) = plain.split_at(plain.len() - MARK);
        let header = plain.windows(MARK).position(|it| it == mark).unwrap() + MARK;
        let mut numbers = plain[header..].splitn(3, |byte| *byte < 0x80);
        let block = numbers.nth(2).unwrap();

        let level = random.u32(1..=9);
        let mut unused = DeflateEncoder::new(Vec::new(), Compression::new(level));
        unused.write_all(block).unwrap();
        let packed = file(level);
        assert!(packed[..packed.len() - MARK].ends_with(&unused.finish().unwrap()));
    }
}
