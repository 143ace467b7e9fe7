//! People's entries in a directory.

use chrono::DateTime;
use data_encoding::HEXLOWER;
use ldap3::{SearchEntry, ldap_escape};

/// Attributes whose values never change and are never used again. An entry is identified by the first one that it has.
/// Active Directory, 389 Directory Server and OpenLDAP have them in this order.
const IDS: [&str; 3] = ["objectGUID", "nsUniqueId", "entryUUID"];
/// The only binary one.
const BINARY_ID: &str = IDS[0];

/// In place of an attribute, for entries without one.
const DN: &str = "dn";

/// Attributes that tell whether an account is disabled, in the same products.
const STATES: [&str; 3] = ["userAccountControl", "nsAccountLock", "pwdAccountLockedTime"];
/// `ADS_UF_ACCOUNTDISABLE` in `userAccountControl`.
const IS_DISABLED: u64 = 2;
/// The account is locked for ever (draft-behera-ldap-password-policy, section 5.3.3).
const LOCKED_FOR_EVER: &str = "000001010000Z";

/// Attributes with the end of an account, in Active Directory and in OpenLDAP.
const ENDS: [&str; 2] = ["accountExpires", "pwdEndTime"];
/// Milliseconds from 1601, when the time of Active Directory begins, to the Unix epoch.
const WINDOWS_EPOCH_MS: i64 = 11_644_473_600_000;

/// Whom to look for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LdapUser {
    /// The person who signs in with this name.
    Name(String),
    /// The person with this [`crate::Person::subject`].
    Subject(String),
}

/// The entry of a person.
pub(super) struct UserEntry(SearchEntry);

/// Where to find the entry with a subject.
pub(super) enum SubjectPlace {
    /// At this DN.
    Dn(String),
    /// At any place, with this filter.
    Filter(String),
}

impl UserEntry {
    /// Names of the attributes that a search has to return.
    pub(super) fn attributes(name_attribute: &str) -> Vec<String> {
        [&IDS[..], &STATES, &ENDS, &[name_attribute]].concat().into_iter().map(str::to_owned).collect()
    }

    pub(super) const fn new(entry: SearchEntry) -> Self {
        Self(entry)
    }

    pub(super) fn dn(&self) -> &str {
        &self.0.dn
    }

    /// The first value of an attribute, if it is a text.
    pub(super) fn text(&self, attribute: &str) -> Option<&str> {
        std::str::from_utf8(self.bytes(attribute)?).ok()
    }

    /// Servers may write the names of attributes in another case than the request.
    fn bytes(&self, attribute: &str) -> Option<&[u8]> {
        let SearchEntry { attrs, bin_attrs, .. } = &self.0;
        let texts = attrs.iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute));
        let binary = || bin_attrs.iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute));
        match texts {
            Some((_, values)) => values.first().map(String::as_bytes),
            None => binary()?.1.first().map(Vec::as_slice),
        }
    }

    /// Identifies the person: `ATTRIBUTE=VALUE`.
    pub(super) fn subject(&self) -> String {
        let found = IDS.into_iter().find_map(|id| {
            let value = if id == BINARY_ID { HEXLOWER.encode(self.bytes(id)?) } else { self.text(id)?.to_owned() };
            Some(format!("{id}={value}"))
        });
        found.unwrap_or_else(|| format!("{DN}={}", self.dn().to_lowercase()))
    }

    /// Whether the directory has disabled the account.
    pub(super) fn is_disabled(&self) -> bool {
        let [control, lock, locked_since] = STATES.map(|attribute| self.text(attribute).unwrap_or_default());
        control.parse::<u64>().is_ok_and(|flags| flags & IS_DISABLED != 0)
            || lock.eq_ignore_ascii_case("true")
            || locked_since == LOCKED_FOR_EVER
    }

    /// Whether the end date of the account has passed. The directory then refuses its password, but not its secrets.
    pub(super) fn has_ended(&self, now_ms: u64) -> bool {
        let [expires, end_time] = ENDS.map(|attribute| self.text(attribute).unwrap_or_default());
        // In units of 100 ns; 0 and the largest value mean never (MS-ADA1, section 2.1).
        let expires = expires.parse::<i64>().ok().filter(|ticks| *ticks > 0);
        let ends_ms = [expires.map(|ticks| ticks / 10_000 - WINDOWS_EPOCH_MS), generalized_time_ms(end_time)];
        ends_ms.into_iter().flatten().any(|end_ms| i128::from(end_ms) <= i128::from(now_ms))
    }
}

/// Reads a time of RFC 4517, section 3.3.13, without its fraction. Minutes and seconds are optional.
fn generalized_time_ms(text: &str) -> Option<i64> {
    let (local, zone) = text.split_at(text.find(['Z', '+', '-'])?);
    let digits = local.split(['.', ',']).next()?;
    Some(DateTime::parse_from_str(&format!("{digits:0<14}{zone}"), "%Y%m%d%H%M%S%#z").ok()?.timestamp_millis())
}

/// Where to find the entry with this [`UserEntry::subject`]. `None`: no entry can have it.
pub(super) fn place_of(subject: &str) -> Option<SubjectPlace> {
    let (attribute, value) = subject.split_once('=')?;
    if attribute == DN {
        return Some(SubjectPlace::Dn(value.to_owned()));
    }
    if !IDS.contains(&attribute) {
        return None;
    }
    let value = if attribute == BINARY_ID {
        HEXLOWER.decode(value.as_bytes()).ok()?.iter().map(|byte| format!("\\{byte:02x}")).collect()
    } else {
        ldap_escape(value).into_owned()
    };
    Some(SubjectPlace::Filter(format!("({attribute}={value})")))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{SearchEntry, SubjectPlace, UserEntry, place_of};
    use std::collections::HashMap;

    fn entry(texts: &[(&str, &str)], binary: &[(&str, &[u8])]) -> UserEntry {
        let attrs = texts.iter().map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()]));
        let bin_attrs: HashMap<_, _> =
            binary.iter().map(|(name, value)| ((*name).to_owned(), vec![value.to_vec()])).collect();
        UserEntry::new(SearchEntry { dn: "UID=alice,DC=x".to_owned(), attrs: attrs.collect(), bin_attrs })
    }

    #[test]
    fn an_entry_is_found_again_by_its_subject() {
        for (entry, subject, filter) in [
            (entry(&[("ENTRYUUID", "5-a*")], &[]), "entryUUID=5-a*", Some("(entryUUID=5-a\\2a)")),
            (entry(&[("nsUniqueId", "7"), ("entryUUID", "5")], &[]), "nsUniqueId=7", Some("(nsUniqueId=7)")),
            (entry(&[], &[("objectGUID", &[0xff, 0x2a])]), "objectGUID=ff2a", Some("(objectGUID=\\ff\\2a)")),
            // Random bytes may be a text.
            (entry(&[("objectGUID", "ab")], &[]), "objectGUID=6162", Some("(objectGUID=\\61\\62)")),
            (entry(&[], &[]), "dn=uid=alice,dc=x", None),
        ] {
            assert_eq!(entry.subject(), subject);
            match (place_of(subject).unwrap(), filter) {
                (SubjectPlace::Filter(found), Some(expected)) => assert_eq!(found, expected),
                (SubjectPlace::Dn(dn), None) => assert_eq!(dn, "uid=alice,dc=x"),
                _ => panic!("{subject} is at the wrong place"),
            }
        }
        for subject in ["", "alice", "uid=alice", "objectGUID=xyz"] {
            assert!(place_of(subject).is_none(), "{subject}");
        }
    }

    #[test]
    fn accounts_can_be_disabled_in_three_ways() {
        for (name, value, expected) in [
            ("userAccountControl", "514", true),
            ("userAccountControl", "512", false),
            ("nsaccountlock", "TRUE", true),
            ("nsAccountLock", "false", false),
            ("pwdAccountLockedTime", "000001010000Z", true),
            // Locked for a while, after wrong passwords.
            ("pwdAccountLockedTime", "20261224062000Z", false),
            ("uid", "alice", false),
        ] {
            assert_eq!(entry(&[(name, value)], &[]).is_disabled(), expected, "{name}: {value}");
        }
    }

    #[test]
    fn an_account_ends_at_its_date() {
        let new_year_2020 = 1_577_836_800_000;
        for (name, value) in [
            ("accountExpires", "132223104000000000"),
            ("pwdEndTime", "20200101000000Z"),
            ("pwdEndTime", "20200101000000.000Z"),
            ("pwdEndTime", "202001010530+0530"),
            ("pwdendtime", "2019123119-05"),
        ] {
            let entry = entry(&[(name, value)], &[]);
            assert_eq!([new_year_2020 - 1, new_year_2020].map(|now| entry.has_ended(now)), [false, true], "{value}");
        }
        for never in [("accountExpires", "0"), ("accountExpires", "9223372036854775807"), ("pwdEndTime", "äZ")] {
            assert!(!entry(&[never], &[]).has_ended(new_year_2020), "{never:?}");
        }
    }

    #[test]
    fn no_short_text_after_a_part_of_a_date_panics_or_changes_its_year() {
        let signs = ["", "0", "9", "Z", "+", "-", ".", "ä"];
        for (length, number) in (0..=14).flat_map(|length| (0..4_096_usize).map(move |number| (length, number))) {
            let text = "20200615120000"[..length].to_owned()
                + &[0, 3, 6, 9].map(|shift| signs[(number >> shift) % 8]).concat();
            let time = super::generalized_time_ms(&text).filter(|_| length >= 8);
            assert!(time.is_none_or(|ms| (1_577_836_800_000..1_609_459_200_000).contains(&ms)), "{text}");
        }
    }
}
