//! The names that a user chooses have less authority than those that an admin stands behind.

use ::policy::dns::Change;

use super::{ADMIN, LAPTOP, NAS, SECOND, TOWER, office};
use crate::lab::Lab;
use crate::service::{name, publish, web};
use crate::{dns, policy};
use component::CommandError;
use naming::PublishedService;

fn delegate(lab: &mut Lab, service: &str) {
    lab.command(ADMIN, |node, now| {
        node.membership_mut()
            .delegate("laptop", vec![name(service)], now)
    })
    .unwrap();
    lab.run(SECOND);
}

#[test]
fn the_zone_knows_which_names_a_user_has_chosen() {
    let mut lab = office();
    let photos = PublishedService {
        name: name("photos"),
        ..web()
    };
    publish(&mut lab, NAS, photos).unwrap();
    publish(&mut lab, LAPTOP, web()).unwrap();
    lab.run(20 * SECOND);
    let chosen_by_users = |lab: &Lab| {
        let zone = lab.node(TOWER).naming().zone();
        let mut names = vec!["a", "nas", "photos", "laptop", "web"];
        names.retain(|it| zone.is_chosen_by_user(&name(it)));
        names
    };
    assert_eq!(chosen_by_users(&lab), ["laptop", "web"]);

    delegate(&mut lab, "web");
    assert_eq!(chosen_by_users(&lab), ["laptop"]);
}

#[test]
fn a_new_rule_does_not_go_to_a_user_who_has_taken_its_name_in_advance() {
    const RULE: &str = "default = 'deny'\n[[allow]]\nfrom = 'everyone'\nto = 'service:web'";
    let mut lab = office();
    publish(&mut lab, LAPTOP, web()).unwrap();
    delegate(&mut lab, "db");
    lab.run(20 * SECOND);
    assert_eq!(
        policy::publish(&mut lab, ADMIN, RULE),
        Err(CommandError::ServiceNotDelegated(
            name("web"),
            name("laptop"),
            ["db", "web"].map(name).into()
        ))
    );
    let alias = Change::Add("pay".parse().unwrap(), "CNAME web".parse().unwrap());
    assert!(matches!(
        dns::change(&mut lab, ADMIN, alias),
        Err(CommandError::ServiceNotDelegated(..))
    ));

    delegate(&mut lab, "web");
    policy::publish(&mut lab, ADMIN, RULE).unwrap();
}
