//! Random histories. Two holders of the root key and three admins act on what each has received,
//! with wrong clocks, partitions and restored backups. Attacks follow at the end.

use crate::RemovedGuest;
use sample::sample;
use wire::{Commitment, GuestKey, SplitMix64};

use super::*;

const STEPS: usize = 90;
const ACTORS: [&str; 5] = [ROOT, ROOT, "a", "b", "c"];
/// Few names and addresses, so that machines compete for them, also with an admin.
const PLACES: [&str; 4] = ["web", "db", "mail", "b"];

#[test]
fn random_histories_keep_the_invariants() {
    sample(0..300).for_each(check);
}

pub(super) fn check(seed: u64) {
    // The test harness shows this only after a failure.
    println!("history {seed}");
    let mut history = History::random(seed);
    history.check_all();

    history.all.promote("d");
    history.attack_from_before_the_grant();
    history.attack_with_backdated_claims();
    history.attack_with_a_returning_machine();
    history.attack_as_former_admin();
    history.repair_a_stale_end();
    history.attack_after_leaving();
    history.check_all();
}

pub(super) struct History {
    random: SplitMix64,
    /// One for each of the [`ACTORS`].
    pub(super) views: Vec<View>,
    backups: Vec<View>,
    /// Has every entry.
    pub(super) all: View,
    machines: usize,
}

impl History {
    pub(super) fn random(seed: u64) -> Self {
        let founded = View::founded();
        let mut history = Self {
            random: SplitMix64::new(seed),
            views: vec![founded.clone(); ACTORS.len()],
            backups: vec![founded.clone()],
            all: founded,
            machines: 0,
        };
        (0..STEPS).for_each(|step| history.step(step));
        history
    }

    fn step(&mut self, step: usize) {
        let actor = self.random.below(ACTORS.len());
        let signer = ACTORS[actor];
        let mut view = std::mem::replace(&mut self.views[actor], View::empty());
        let skew_s = self.pick(&[0, 0, 0, -500, 500]);
        view.clock_s = (NOW_S + 10 * step as u64).saturating_add_signed(skew_s);

        match self.random.below(100) {
            0..30 => {
                view.learn(&self.views[self.random.below(ACTORS.len())]);
                self.backups.push(view.clone());
            }
            30..33 => view = self.backup(),
            33..48 if signer == ROOT => self.use_root_key(&mut view),
            33 => _ = view.leave(signer),
            _ => self.decide_anything(signer, &mut view),
        }

        self.all.learn(&view);
        invariants::places_are_unique(&view);
        invariants::places_are_unique(&self.all);
        if step % 16 == 15 {
            invariants::equals_a_restart(&view);
            invariants::decisions_are_accounted_for(&self.all);
        }
        self.views[actor] = view;
    }

    fn use_root_key(&mut self, view: &mut View) {
        let admin = self.pick(&ADMINS);
        let has_first_keys = view.machine(admin).keys.node == id(admin);
        match self.random.below(8) {
            0 | 1 => view.demote(admin),
            2..5 if has_first_keys && !view.is_admin(&id(admin)) => _ = view.promote(admin),
            5 => {
                view.demote(admin);
                view.revoke(ROOT, admin);
            }
            6 => {
                let setback = self.random.one_of(&view.all_setbacks());
                setback.inspect(|setback| view.repair(&setback.entry));
            }
            _ => view.witness(),
        }
    }

    /// Signs any decision, whether or not a node would permit it.
    fn decide_anything(&mut self, signer: &str, view: &mut View) {
        let machines: Vec<Machine> = view.machines().collect();
        let target = self.pick(&Vec::from_iter(&machines));
        let (machine, node) = (target.id, target.keys.node);
        let place = self.pick(&PLACES);
        let invite = self.any_entry(view, |it| matches!(it, Decision::Invite(_)));
        self.machines += 1;
        let newcomer = format!("m{}", self.machines);

        // The root key ends an admin before it revokes its keys.
        let spares = signer == ROOT && view.verdict().offices.contains_key(&machine);
        let decision = match (self.random.below(30), invite) {
            (0..5, Some(invite)) => Decision::Admit(Box::new(Admission {
                keys: admission(&newcomer).keys,
                is_approved: false,
                invite: Some(invite),
                owner: view.terms_in(&invite).and_then(|it| it.owner.clone()),
                ..admission(self.pick(&[place, &newcomer]))
            })),
            (5, Some(invite)) => Decision::Cancel(invite),
            (6 | 7, _) if !spares => Decision::Revoke { machine, node },
            (8, _) if !spares => {
                view.replace_keys(signer, target, &newcomer);
                return;
            }
            (9 | 10, _) if !spares => Decision::Admit(Box::new(approval(target))),
            (11 | 12, _) if !spares => Decision::Rename {
                machine,
                name: name(place),
            },
            (13, _) if !spares => Decision::Assign {
                machine,
                ipv4: address(place),
            },
            (14..17, _) => Decision::Add {
                machine,
                items: tag("x"),
            },
            (17 | 18, _) => Decision::Remove {
                machine,
                items: tag("x"),
            },
            (19 | 20, _) => {
                let parent = self.any_entry(view, |it| matches!(it, Decision::Policy { .. }));
                view.set_policy(signer, parent);
                return;
            }
            (24..29, _) => self.decision_about_user(machine, view),
            (29, _) => {
                view.invite_user(signer, "ana");
                return;
            }
            (21, _) => self.rare_decision(view),
            _ => {
                view.invite(signer, self.pick(&[Some(1), Some(2), None]));
                return;
            }
        };
        view.decide(signer, decision);
    }

    fn decision_about_user(&mut self, machine: NodeId, view: &View) -> Decision {
        let user = name(self.pick(&["ana", "ana", "bob"]));
        let change = match self.random.below(16) {
            0..3 => UserChange::Add,
            3 => UserChange::Remove,
            4 => UserChange::Suspend,
            5 => UserChange::Resume,
            6 => UserChange::Limit(self.pick(&[1, 2])),
            7 => UserChange::JoinGroup(name("ops")),
            8 => UserChange::LeaveGroup(name("ops")),
            9..11 => UserChange::LogIn(account(self.pick(&["1", "1", "1", "2"]))),
            11 => UserChange::LogOut,
            12 => UserChange::Link(
                self.pick(&[None, Some("ana@corp.example")])
                    .map(str::to_owned),
            ),
            _ => {
                let phone = Device::Guest(view.machine("a").ipv6, GuestKey([1; 32]));
                return Decision::Own {
                    device: self.pick(&[Device::Machine(machine), Device::Machine(machine), phone]),
                    owner: self.pick(&[true, true, false]).then_some(user),
                };
            }
        };
        Decision::User { user, change }
    }

    fn rare_decision(&mut self, view: &View) -> Decision {
        let byte = self.pick(&[1, 2, 3]);
        match self.random.below(3) {
            0 => Decision::Dismiss(self.random.some_of(view.all_setbacks(), 1)),
            1 => Decision::NetworkKey {
                epoch: byte.into(),
                commitment: Commitment([byte; 32]),
            },
            _ => Decision::RemoveGuest(RemovedGuest {
                name: name("phone"),
                host: view.machine("a").ipv6,
                key: GuestKey([byte; 32]),
                ipv4: None,
            }),
        }
    }

    fn any_entry(&mut self, view: &View, matches: fn(&Decision) -> bool) -> Option<EntryId> {
        let entries = view.entries().map(|entry| entry.id());
        let entries = entries.filter(|entry| view.decision(entry).is_some_and(|it| matches(&it)));
        self.random.one_of(&entries.collect::<Vec<_>>())
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        self.random.one_of(items).unwrap()
    }

    fn backup(&mut self) -> View {
        self.backups[self.random.below(self.backups.len())].clone()
    }

    fn check_all(&mut self) {
        invariants::check(&self.all);
        invariants::equals_another_order(&self.all, &mut self.random);
    }
}

/// Attacks. The admin `d` is new, so no earlier entry has ended it.
impl History {
    fn attack_from_before_the_grant(&mut self) {
        let before = self.all.full_verdict();
        let mut old = self.backup();
        self.decide_anything("d", &mut old);
        self.all.learn(&old);
        assert!(
            self.all.full_verdict() == before,
            "an entry counts without a grant"
        );
    }

    fn attack_with_backdated_claims(&mut self) {
        let invite = self.all.invite("d", Some(1));
        let mut backdated = self.all.skewed(-9000);
        self.all.redeem("d", "first", invite);
        self.all.witness();

        backdated.redeem("d", "second", invite);
        backdated.admit_as("d", "rival", "first");
        self.all.learn(&backdated);

        let first = self.all.machine_of(&id("first"));
        let keeps_all =
            first.is_some_and(|it| it.name == name("first") && it.ipv4 == address("first"));
        assert!(
            keeps_all,
            "a backdated claim beats one that the root key saw"
        );
    }

    fn attack_with_a_returning_machine(&mut self) {
        self.all.admit("d", "gone");
        self.all.revoke("d", "gone");
        let mut backdated = self.all.skewed(-9000);
        self.all.admit_as(ROOT, "heir", "gone");

        backdated.admit("d", "gone");
        self.all.learn(&backdated);
        let heir = self.all.machine("heir");
        assert!(
            heir.name == name("gone"),
            "a machine that returns takes a name back"
        );
    }

    /// `a` signs anything on any old state, and `d` builds on that before it receives the end.
    fn attack_as_former_admin(&mut self) {
        let early_invite = self.all.invite("a", None);
        let mut unaware = self.all.clone();
        self.all.demote("a");
        let before = (self.all.full_verdict(), self.all.network_key());

        self.backups.push(unaware.clone());
        for _ in 0..12 {
            let mut old = self.backup();
            self.decide_anything("a", &mut old);
            self.all.learn(&old);
        }
        let is_unchanged = |all: &View| (all.full_verdict(), all.network_key()) == before;
        assert!(
            is_unchanged(&self.all),
            "a former admin changes the verdict"
        );

        let late_invite = unaware.invite("a", None);
        let late_version = unaware.set_policy("a", None);
        unaware.redeem("d", "mole", late_invite);
        unaware.redeem("d", "other-mole", early_invite);
        unaware.set_policy("d", Some(late_version));
        self.all.learn(&unaware);
        assert!(
            is_unchanged(&self.all),
            "an unaware admin launders a former one"
        );
    }

    fn repair_a_stale_end(&mut self) {
        let counts =
            |view: &View, entry: &EntryId| view.judge.counts(view.graph().position(entry).unwrap());
        let of_admin = self.all.entries().filter(|entry| entry.signer() == id("a"));
        let counted = of_admin
            .map(|entry| entry.id())
            .filter(|entry| counts(&self.all, entry));
        let counted: Vec<EntryId> = counted.collect();

        let mut stale = self.backup();
        stale.demote("a");
        self.all.learn(&stale);
        for entry in &counted {
            self.all.repair(entry);
        }

        let is_repaired = counted.iter().all(|entry| counts(&self.all, entry));
        assert!(is_repaired, "a wrong cut cannot be repaired");
        assert!(
            !self.all.accepts("other-mole"),
            "a repair reopens an invite"
        );
    }

    fn attack_after_leaving(&mut self) {
        let mut copy = self.all.clone();
        self.all.leave("d");
        let before = self.all.full_verdict();

        for _ in 0..4 {
            self.decide_anything("d", &mut copy);
        }
        self.all.learn(&copy);
        assert!(
            self.all.full_verdict() == before,
            "an admin that has left changes the verdict"
        );
    }
}
