//! The person behind a user ID. Rootless containers give one person thousands of IDs, which must
//! share that person's limits.

use sdk::Accounts;

/// The name, or else the ID, of the user who owns `uid`.
pub(crate) fn of(uid: u32) -> String {
    let ranges = std::fs::read_to_string("/etc/subuid").unwrap_or_default();
    resolve(uid, &ranges, &Accounts::read())
}

/// `ranges` has the format of subuid(5).
fn resolve(uid: u32, ranges: &str, accounts: &Accounts) -> String {
    let owner = ranges.lines().find_map(|line| {
        let (owner, range) = line.split_once(':')?;
        let (first, count) = range.split_once(':')?;
        let offset = uid.checked_sub(first.parse().ok()?)?;
        (offset < count.parse().ok()?).then(|| owner.to_owned())
    });
    let owner = owner.unwrap_or_else(|| uid.to_string());
    let name = |uid| accounts.names_of(uid).first().map(ToString::to_string);
    owner.parse().ok().and_then(name).unwrap_or(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subordinate_ids_count_as_their_owner() {
        let ranges = "# comment\nroot:100000:65536\n0:300000:1\n";
        let accounts = [0, 100_000, 165_535, 300_000, 165_536]
            .map(|uid| resolve(uid, ranges, &Accounts::read()));
        assert_eq!(accounts, ["root", "root", "root", "root", "165536"]);
    }
}
