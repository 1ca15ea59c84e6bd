//! The size of an archive.

use rivven_backup::format::avro::Writer;

use crate::made::noise;

#[test]
fn values_that_cannot_be_compressed_do_not_grow() {
    let [plain, packed] = [0, 1].map(|level| {
        let mut writer = Writer::new(&[], level);
        (0..20).for_each(|offset| writer.add(&noise(offset)).unwrap());
        writer.finish().unwrap().len()
    });
    assert!(packed < plain + 100, "{packed} and {plain} bytes");
}
