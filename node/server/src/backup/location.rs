//! What tells a cluster from its clones, and the file that records it.
//!
//! The file is a sorted JSON list of strings. Release 0.3.0 writes only addresses. It takes the other items for
//! addresses too, so its own check still works:
//!
//! ```text
//! "@directory MEMBER ID"   "@format 2"   "@hash XXH3"   "@site NAME"
//! ```
//! The hash is that of the list without it. One flipped bit cannot remove both the format and the hash.

use std::collections::{BTreeMap, BTreeSet};

use evener_store::recovery::verify::hash;

use super::manifest::hex;

/// Where a cluster runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Location {
    pub addresses: BTreeSet<String>,
    /// The ids of the data directories, by the numbers of their members. A snapshot of a whole disk keeps them.
    pub directories: BTreeMap<u64, String>,
    /// The nodes' `EVENER_SITE`, which is on no disk.
    pub site: Option<String>,
}

impl Location {
    /// Returns whether every member that both know has another directory. Single members may move to other disks.
    pub(super) fn is_copy_of(&self, before: &Self) -> bool {
        let differs = self.directories.iter().filter_map(|(id, now)| Some(before.directories.get(id)? != now));
        differs.reduce(|all, next| all && next).unwrap_or(false)
    }

    /// Returns whether the host of a `short` address, which `full` completes, belonged to another domain here.
    pub(super) fn is_other_domain(&self, short: &str, full: &str) -> bool {
        let host = |address: &str| address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned() + ".";
        let (short, full) = (host(short), host(full));
        let completes = |name: &String| *name != short && name.starts_with(&short);
        let known: Vec<_> = self.addresses.iter().map(|address| host(address)).filter(completes).collect();
        let agrees = |name: &String| name.starts_with(&full) || full.starts_with(name);
        completes(&full) && !known.is_empty() && !known.iter().any(agrees)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut items = self.addresses.clone();
        items.extend(self.directories.iter().map(|(member, id)| format!("@directory {member} {id}")));
        items.extend(self.site.iter().map(|site| format!("@site {site}")));
        items.insert("@format 2".into());
        with_hash(items)
    }

    /// Returns `None` if the file is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut location = Self::default();
        let mut items: BTreeSet<String> = serde_json::from_slice(bytes).ok()?;
        items.retain(|item| !item.starts_with("@hash "));
        for item in items.clone() {
            if let Some((member, id)) = item.strip_prefix("@directory ").and_then(|rest| rest.split_once(' ')) {
                location.directories.insert(member.parse().ok()?, id.into());
            } else if let Some(site) = item.strip_prefix("@site ") {
                location.site = Some(site.into());
            } else if !item.starts_with('@') {
                location.addresses.insert(item);
            }
        }
        (with_hash(items) == bytes || json(&location.addresses) == bytes).then_some(location)
    }
}

fn with_hash(mut items: BTreeSet<String>) -> Vec<u8> {
    items.insert(format!("@hash {}", hex(hash(&json(&items)))));
    json(&items)
}

fn json(items: &BTreeSet<String>) -> Vec<u8> {
    serde_json::to_vec(items).expect("the items are strings")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_directories(directories: &[(u64, &str)]) -> Location {
        Location {
            directories: directories.iter().map(|(id, it)| (*id, (*it).into())).collect(),
            ..Location::default()
        }
    }

    #[test]
    fn p8_every_flipped_bit_and_every_truncation_is_found() {
        let full =
            Location { addresses: ["a:1".into()].into(), site: Some("s".into()), ..with_directories(&[(1, "f")]) };
        for location in [full, Location::default()] {
            let bytes = location.encode();
            assert_eq!(Location::decode(&bytes), Some(location));
            for bit in 0..8 * bytes.len() {
                let mut flipped = bytes.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!([Location::decode(&flipped), Location::decode(&bytes[..bit / 8])], [None, None], "{bit}");
            }
        }
    }

    #[test]
    fn a_stored_file_of_format_2_opens() {
        let stored = concat!(
            r#"["127.0.0.1:36573""#,
            r#","127.0.0.1:42521""#,
            r#","@directory 1 18f6d5e28bd304ce""#,
            r#","@format 2""#,
            r#","@hash ff17842042422d402133135701b9a073""#,
            r#","@site shop"]"#,
        );
        let Location { addresses, directories, site } = Location::decode(stored.as_bytes()).unwrap();
        assert_eq!((addresses.len(), directories.len(), site.as_deref()), (2, 1, Some("shop")));
    }

    #[test]
    fn the_items_of_a_later_release_are_no_damage() {
        let later = with_hash(["@format 3", "@region north", "@site shop"].map(String::from).into());
        assert_eq!(Location::decode(&later).unwrap().site.unwrap(), "shop");
    }

    #[test]
    fn a_cluster_is_a_copy_only_if_no_known_member_has_kept_its_directory() {
        let is_copy = |now| with_directories(now).is_copy_of(&with_directories(&[(1, "a"), (2, "b")]));
        assert!(is_copy(&[(1, "x"), (2, "y")]) && is_copy(&[(2, "y"), (3, "c")]));
        assert!(!is_copy(&[(1, "x"), (2, "b")]) && !is_copy(&[(3, "c")]) && !is_copy(&[]));
    }

    #[test]
    fn a_file_of_addresses_tells_namespaces_apart() {
        let before = Location::decode(br#"["e-0.peers.shop.svc:4750","e-0.peers:4751"]"#).unwrap();
        assert!(before.is_other_domain("e-0.peers:4751", "e-0.peers.shop-test.svc:4750"));
        for same in ["e-0.peers.shop.svc:80", "e-0.peers.shop.svc.cluster.local:4750", "e-0.peers:4750", "proxy:80"] {
            assert!(!before.is_other_domain("e-0.peers:4751", same), "{same}");
        }
    }
}
