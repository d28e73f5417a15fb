//! The names, key and expiry of an X.509 certificate, and the chain that follows from the names.
//!
//! § Nothing here decides whom to trust; it only selects what a node presents and reports. `trust.rs` verifies.

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, Tagged};
use rustls::pki_types::{CertificateDer, UnixTime};

/// Authorities are added to a chain up to this length.
const CHAIN_COUNT_MAX: usize = 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    pub der: CertificateDer<'static>,
    /// The encoded SubjectPublicKeyInfo.
    pub public_key: Vec<u8>,
    pub not_after: UnixTime,
    issuer: Vec<u8>,
    subject: Vec<u8>,
}

impl Certificate {
    /// Reads any version of X.509.
    pub fn parse(bytes: &[u8]) -> der::Result<Self> {
        let whole = SliceReader::new(bytes)?.tlv_bytes()?;
        let mut fields = enter(&mut enter(&mut SliceReader::new(whole)?)?)?;
        // Version 1 begins with the serial number, and later versions with their version number.
        if AnyRef::decode(&mut fields)?.tag() != Tag::Integer {
            fields.tlv_bytes()?;
        }
        let _algorithm = fields.tlv_bytes()?;
        let issuer = fields.tlv_bytes()?;
        let mut validity = enter(&mut fields)?;
        let _not_before = validity.tlv_bytes()?;
        let not_after = validity.tlv_bytes()?;
        let not_after = (UtcTime::from_der(not_after).map(|time| time.to_unix_duration()))
            .or_else(|_| GeneralizedTime::from_der(not_after).map(|time| time.to_unix_duration()))?;
        Ok(Self {
            der: whole.to_vec().into(),
            issuer: issuer.to_vec(),
            subject: fields.tlv_bytes()?.to_vec(),
            public_key: fields.tlv_bytes()?.to_vec(),
            not_after: UnixTime::since_unix_epoch(not_after),
        })
    }

    /// This certificate, and then all of `given` with each issuer behind what it has signed. As OpenSSL does, it takes
    /// the intermediates that are not given from `authorities`.
    pub fn into_chain(self, mut given: Vec<Self>, authorities: &[Self]) -> Vec<Self> {
        let mut chain = vec![self];
        let mut index = 0;
        while let Some(issuer) = chain.get(index).map(|signed| signed.issuer.clone()) {
            chain.extend(given.extract_if(.., |other| other.subject == issuer));
            if chain.iter().all(|other| other.subject != issuer) {
                // A renewed intermediate may share its name with the old one. The verifier picks the right key.
                let fits =
                    |other: &&Self| other.subject == issuer && !other.is_root() && other.not_after >= UnixTime::now();
                let available = CHAIN_COUNT_MAX.saturating_sub(chain.len());
                chain.extend(authorities.iter().filter(fits).take(available).cloned());
            }
            index += 1;
        }
        chain.extend(given);
        chain
    }

    /// When the first of the authorities above this certificate expires, as far as they are `known`. Of several with
    /// one name, the last to expire counts.
    pub fn issuers_not_after(&self, known: &[Self]) -> Option<UnixTime> {
        let issuer_of = |signed: &&Self| {
            let named = known.iter().filter(|other| !signed.is_root() && other.subject == signed.issuer);
            named.max_by_key(|other| other.not_after)
        };
        std::iter::successors(issuer_of(&self), issuer_of).take(CHAIN_COUNT_MAX).map(|issuer| issuer.not_after).min()
    }

    fn is_root(&self) -> bool {
        self.subject == self.issuer
    }
}

/// A reader of the contents of the next item.
fn enter<'a>(reader: &mut SliceReader<'a>) -> der::Result<SliceReader<'a>> {
    SliceReader::new(AnyRef::decode(reader)?.value())
}
