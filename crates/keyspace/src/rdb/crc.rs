//! The CRC-64 that Redis uses: the Jones polynomial, reflected, starting from zero. It takes eight bytes at a time.

const POLYNOMIAL: u64 = 0x95AC_9329_AC4B_C9B5;

/// `TABLES[n][byte]` is the checksum of `byte` followed by `n` zeros.
static TABLES: [[u64; 256]; 8] = {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = (byte as u64, 0);
        while bit < 64 {
            crc = (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
            // The last of a byte's eight steps stays.
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

pub fn crc64(bytes: &[u8]) -> u64 {
    extend_crc64(0, bytes)
}

/// The checksum of `bytes` behind others whose checksum is `crc`.
pub fn extend_crc64(crc: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let crc = words.iter().fold(crc, |crc, word| {
        let mixed = (crc ^ u64::from_le_bytes(*word)).to_be_bytes();
        TABLES.iter().zip(mixed).fold(0, |crc, (table, byte)| crc ^ table[usize::from(byte)])
    });
    rest.iter().fold(crc, |crc, byte| TABLES[0][usize::from(crc as u8 ^ byte)] ^ (crc >> 8))
}
