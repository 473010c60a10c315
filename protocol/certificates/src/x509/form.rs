//! The bytes of a certificate (RFC 5280). They are part of the protocol, and **must never** change.
//!
//! A library for certificates chooses the order and the defaults of fields, and may choose others
//! in its next version. So this module names every field. DER then allows only one encoding.

use super::{DAY_S, Level, issuer_key};
use p256::ecdsa::Signature;
use ring::digest::{SHA256, digest};
use std::time::Duration;
use time::OffsetDateTime;
use wire::certificate::PublicKey;
use yasna::models::{GeneralizedTime, ObjectIdentifier, UTCTime};
use yasna::{DERWriter, DERWriterSeq, Tag, construct_der};

type Oid = &'static [u64];

const ECDSA_WITH_SHA256: Oid = &[1, 2, 840, 10045, 4, 3, 2];
const EC_PUBLIC_KEY: Oid = &[1, 2, 840, 10045, 2, 1];
const P256: Oid = &[1, 2, 840, 10045, 3, 1, 7];
const COMMON_NAME: Oid = &[2, 5, 4, 3];
const ORGANIZATION: Oid = &[2, 5, 4, 10];
const ORGANIZATIONAL_UNIT: Oid = &[2, 5, 4, 11];
const SUBJECT_KEY_IDENTIFIER: Oid = &[2, 5, 29, 14];
const KEY_USAGE: Oid = &[2, 5, 29, 15];
const SUBJECT_ALT_NAME: Oid = &[2, 5, 29, 17];
const BASIC_CONSTRAINTS: Oid = &[2, 5, 29, 19];
const NAME_CONSTRAINTS: Oid = &[2, 5, 29, 30];
const AUTHORITY_KEY_IDENTIFIER: Oid = &[2, 5, 29, 35];
const EXTENDED_KEY_USAGE: Oid = &[2, 5, 29, 37];
const SERVER_AUTH: Oid = &[1, 3, 6, 1, 5, 5, 7, 3, 1];

/// Versions count from 0.
const VERSION_3: u8 = 2;
/// The first year that needs four digits.
const GENERALIZED_TIME_YEAR: i32 = 2050;

// The bits of `KeyUsage`.
const DIGITAL_SIGNATURE: usize = 0;
const KEY_CERT_SIGN: usize = 5;

// The tags of `GeneralName`.
const RFC822_NAME: u64 = 1;
const DNS_NAME: u64 = 2;
const IP_ADDRESS: u64 = 7;

/// Everything that can differ between certificates, except for the signature.
pub(super) struct Form<'a> {
    pub(super) zone: &'a str,
    pub(super) level: Level<'a>,
    pub(super) key: &'a PublicKey,
    pub(super) first_day: u16,
}

/// Whether a client must reject the certificate if it does not know an extension.
#[derive(PartialEq)]
enum Critical {
    No,
    Yes,
}

/// Joins the result of [`Form::to_be_signed`] and its signature.
pub(super) fn certificate(to_be_signed: &[u8], signature: &Signature) -> Vec<u8> {
    construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_der(to_be_signed);
            write_oids(fields.next(), &[ECDSA_WITH_SHA256]);
            write_bits(fields.next(), signature.to_der().as_bytes());
        });
    })
}

impl Form<'_> {
    /// The part that the issuer signs. `None` if the zone is not ASCII.
    pub(super) fn to_be_signed(&self) -> Option<Vec<u8>> {
        if !self.zone.is_ascii() {
            return None;
        }

        Some(construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields
                    .next()
                    .write_tagged(Tag::context(0), |version| version.write_u8(VERSION_3));
                fields
                    .next()
                    .write_bigint_bytes(&self.serial_number(), true);
                write_oids(fields.next(), &[ECDSA_WITH_SHA256]);
                self.write_issuer(fields.next());
                self.write_validity(fields.next());
                self.write_subject(fields.next());
                fields.next().write_der(&key_info(self.key));
                fields.next().write_tagged(Tag::context(3), |writer| {
                    writer.write_sequence(|extensions| self.write_extensions(extensions));
                });
            });
        }))
    }

    /// Firefox rejects two certificates with the same issuer and serial number, so it covers all
    /// that can differ.
    fn serial_number(&self) -> Vec<u8> {
        let first = self.first_day.to_be_bytes();
        let end = self.level.end_day(self.first_day).to_be_bytes();
        let name = if let Level::Leaf { name, .. } = self.level {
            name.as_str()
        } else {
            ""
        };
        hash(&[&self.key[..], &first, &end, name.as_bytes()].concat(), 16)
    }

    fn write_issuer(&self, writer: DERWriter<'_>) {
        let role = if matches!(self.level, Level::Leaf { .. }) {
            "admin"
        } else {
            "CA"
        };
        self.write_name_of_signer(writer, role, issuer_key(self.level, self.key));
    }

    fn write_validity(&self, writer: DERWriter<'_>) {
        writer.write_sequence(|dates| {
            write_midnight(dates.next(), self.first_day.into());
            write_midnight(dates.next(), self.level.end_day(self.first_day));
        });
    }

    fn write_subject(&self, writer: DERWriter<'_>) {
        match self.level {
            Level::Authority => self.write_name_of_signer(writer, "CA", self.key),
            Level::Intermediate { .. } => self.write_name_of_signer(writer, "admin", self.key),
            Level::Leaf { name, .. } => write_name(writer, &[(COMMON_NAME, name.as_str())]),
        }
    }

    fn write_name_of_signer(&self, writer: DERWriter<'_>, role: &str, key: &PublicKey) {
        // Networks with the same name, and the admins of one network, must have different subjects.
        let unit: String = hash(&key[..], 8)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        // A common name has at most 64 characters.
        let name = format!("Hopmesh {role} of {:.47}", self.zone);

        write_name(
            writer,
            &[
                (ORGANIZATION, "Hopmesh"),
                (ORGANIZATIONAL_UNIT, &unit),
                (COMMON_NAME, &name),
            ],
        );
    }

    fn write_extensions(&self, list: &mut DERWriterSeq<'_>) {
        // Receivers rebuild these bytes to verify the signature, so the order must never change.
        let issuer = key_identifier(issuer_key(self.level, self.key));
        write_extension(list, AUTHORITY_KEY_IDENTIFIER, Critical::No, |value| {
            value.write_sequence(|fields| write_tagged_bytes(fields.next(), 0, &issuer));
        });

        if let Level::Leaf { name, .. } = self.level {
            let name = format!("{name}.{}", self.zone);
            write_extension(list, SUBJECT_ALT_NAME, Critical::No, |value| {
                value.write_sequence(|names| {
                    write_tagged_bytes(names.next(), DNS_NAME, name.as_bytes())
                });
            });
        }

        let is_ca = self.path_length().is_some();
        let usage = if is_ca {
            KEY_CERT_SIGN
        } else {
            DIGITAL_SIGNATURE
        };
        write_extension(list, KEY_USAGE, Critical::Yes, |value| {
            // Bit 0 is the highest one, and DER omits the zero bits after the last one that is set.
            value.write_bitvec_bytes(&[0x80 >> usage], usage + 1);
        });
        write_extension(list, EXTENDED_KEY_USAGE, Critical::No, |value| {
            write_oids(value, &[SERVER_AUTH])
        });
        if is_ca {
            write_extension(list, NAME_CONSTRAINTS, Critical::Yes, |value| {
                self.write_name_constraints(value)
            });
        }

        write_extension(list, SUBJECT_KEY_IDENTIFIER, Critical::No, |value| {
            value.write_bytes(&key_identifier(self.key));
        });
        write_extension(list, BASIC_CONSTRAINTS, Critical::Yes, |value| {
            self.write_basic_constraints(value)
        });
    }

    /// A type of name without a constraint would be unrestricted.
    fn write_name_constraints(&self, writer: DERWriter<'_>) {
        // No mail goes to `invalid` (RFC 2606).
        let permitted = [(DNS_NAME, self.zone.as_bytes()), (RFC822_NAME, b"invalid")];
        // The address and the mask of 0.0.0.0/0 and of ::/0.
        let excluded = [(IP_ADDRESS, &[0; 8][..]), (IP_ADDRESS, &[0; 32])];

        writer.write_sequence(|fields| {
            fields
                .next()
                .write_tagged_implicit(Tag::context(0), |writer| {
                    write_subtrees(writer, &permitted)
                });
            fields
                .next()
                .write_tagged_implicit(Tag::context(1), |writer| write_subtrees(writer, &excluded));
        });
    }

    fn write_basic_constraints(&self, writer: DERWriter<'_>) {
        writer.write_sequence(|fields| {
            if let Some(path_length) = self.path_length() {
                fields.next().write_bool(true);
                fields.next().write_u8(path_length);
            }
        });
    }

    /// The number of CAs that may follow. `None` if this certificate is not one of a CA.
    fn path_length(&self) -> Option<u8> {
        match self.level {
            Level::Authority => Some(1),
            Level::Intermediate { .. } => Some(0),
            Level::Leaf { .. } => None,
        }
    }
}

fn key_identifier(key: &PublicKey) -> Vec<u8> {
    hash(&key_info(key), 20)
}

/// A `SubjectPublicKeyInfo`.
fn key_info(key: &PublicKey) -> Vec<u8> {
    construct_der(|writer| {
        writer.write_sequence(|fields| {
            write_oids(fields.next(), &[EC_PUBLIC_KEY, P256]);
            write_bits(fields.next(), &key[..]);
        });
    })
}

/// The first `length` bytes of the SHA-256.
fn hash(bytes: &[u8], length: usize) -> Vec<u8> {
    digest(&SHA256, bytes).as_ref()[..length].to_vec()
}

fn write_midnight(writer: DERWriter<'_>, day: u32) {
    let time = OffsetDateTime::UNIX_EPOCH + Duration::from_secs(u64::from(day) * DAY_S);
    if time.year() < GENERALIZED_TIME_YEAR {
        writer.write_utctime(&UTCTime::from_datetime(time));
    } else {
        writer.write_generalized_time(&GeneralizedTime::from_datetime(time));
    }
}

fn write_name(writer: DERWriter<'_>, attributes: &[(Oid, &str)]) {
    writer.write_sequence(|list| {
        for (oid, text) in attributes {
            list.next().write_set(|set| {
                set.next().write_sequence(|fields| {
                    fields.next().write_oid(&ObjectIdentifier::from_slice(oid));
                    fields.next().write_utf8_string(text);
                });
            });
        }
    });
}

fn write_extension(
    list: &mut DERWriterSeq<'_>,
    oid: Oid,
    critical: Critical,
    value: impl FnOnce(DERWriter<'_>),
) {
    list.next().write_sequence(|fields| {
        fields.next().write_oid(&ObjectIdentifier::from_slice(oid));
        if critical == Critical::Yes {
            fields.next().write_bool(true);
        }
        fields.next().write_bytes(&construct_der(value));
    });
}

fn write_subtrees(writer: DERWriter<'_>, names: &[(u64, &[u8])]) {
    writer.write_sequence(|list| {
        for (tag, name) in names {
            list.next()
                .write_sequence(|fields| write_tagged_bytes(fields.next(), *tag, name));
        }
    });
}

fn write_oids(writer: DERWriter<'_>, oids: &[Oid]) {
    writer.write_sequence(|list| {
        for oid in oids {
            list.next().write_oid(&ObjectIdentifier::from_slice(oid));
        }
    });
}

fn write_tagged_bytes(writer: DERWriter<'_>, tag: u64, bytes: &[u8]) {
    writer.write_tagged_implicit(Tag::context(tag), |writer| writer.write_bytes(bytes));
}

fn write_bits(writer: DERWriter<'_>, bytes: &[u8]) {
    writer.write_bitvec_bytes(bytes, 8 * bytes.len());
}
