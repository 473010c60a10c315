//! Invites, revocation and open networks.

use hopmesh::{Error, InviteTerms, Service};

use crate::{await_instances, builder, founder, member};

#[tokio::test]
async fn an_invite_admits_only_on_its_terms() {
    let admin = founder().await;
    let invite = admin
        .invite(InviteTerms::new().uses(2).ephemeral())
        .await
        .unwrap();
    let first = builder("first").join(&invite).await.unwrap();
    let _second = builder("second").join(&invite).await.unwrap();
    assert!(matches!(
        builder("third").join(&invite).await,
        Err(Error::Join(_))
    ));
    assert!(matches!(
        builder("third").join("hello").await,
        Err(Error::InvalidInput(_))
    ));
    assert!(matches!(
        first.invite(InviteTerms::new()).await,
        Err(Error::Denied(_))
    ));
    assert!(matches!(
        admin.invite(InviteTerms::new().uses(0)).await,
        Err(Error::InvalidInput(_))
    ));
    assert!(matches!(admin.link().await, Err(Error::Denied(_))));
}

#[tokio::test]
async fn a_node_in_memory_frees_its_name_when_it_stops() {
    let admin = founder().await;
    for terms in [
        InviteTerms::new(),
        InviteTerms::new().ephemeral(),
        InviteTerms::new(),
    ] {
        builder("job")
            .join(admin.invite(terms).await.unwrap())
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_node_that_leaves_erases_its_keys_and_a_taken_name_has_its_own_error() {
    let folder = tempfile::tempdir().unwrap();
    let saved = |name| builder(name).state_dir(folder.path().join("state"));
    let admin = founder().await;
    let invite = admin.invite(InviteTerms::new()).await.unwrap();
    let error = saved("founder").join(&invite).await.unwrap_err();
    assert!(
        matches!(&error, Error::InUse(text) if text.ends_with("taken in this network")),
        "{error}"
    );
    let node = saved("job").join(&invite).await.unwrap();
    assert!(matches!(admin.leave().await, Err(Error::Denied(_))));
    node.leave().await.unwrap();
    assert!(matches!(
        saved("job").start().await,
        Err(Error::NotFound(_))
    ));
    member(&admin, "job").await;
}

#[tokio::test]
async fn a_revoked_member_loses_its_services_stops_and_does_not_start_again() {
    let folder = tempfile::tempdir().unwrap();
    let saved = || builder("lost").state_dir(folder.path());
    let admin = founder().await;
    let node = saved()
        .join(admin.invite(InviteTerms::new()).await.unwrap())
        .await
        .unwrap();
    let listener = node.publish("db", 5432).await.unwrap();
    let mut watch = admin.watch("db").await.unwrap();
    await_instances(&mut watch, &["lost"]).await;
    admin.revoke("lost").await.unwrap();
    await_instances(&mut watch, &[]).await;

    assert!(matches!(listener.accept().await, Err(Error::Revoked)));
    assert!(matches!(
        node.connect("founder:1").await,
        Err(Error::Revoked)
    ));
    assert!(matches!(node.stopped().await, Err(Error::Revoked)));
    let invite = admin.invite(InviteTerms::new()).await.unwrap();
    assert!(matches!(saved().join(invite).await, Err(Error::Revoked)));
}

/// Public members store no names, so they also show that a watch finds those of other shards.
#[tokio::test]
async fn strangers_join_an_open_network_and_find_each_other() {
    let admin = builder("founder")
        .temporary()
        .create_open("town")
        .await
        .unwrap();
    let listener = admin
        .publish(Service::new("chat").shared(), 7000)
        .await
        .unwrap();
    let link = admin.link().await.unwrap();
    let first = builder("first").join(&link).await.unwrap();
    first.connect("chat:7000").await.unwrap();
    assert!(listener.accept().await.unwrap().1.is_public);

    let second = builder("second").join(&link).await.unwrap();
    let mut watch = second.watch("chat").await.unwrap();
    let listener = first.publish("chat", 7000).await.unwrap();
    let instance = loop {
        if let Some(instance) = watch
            .next()
            .await
            .unwrap()
            .into_iter()
            .find(|it| it.node != "founder")
        {
            break instance;
        }
    };
    second.connect(instance.address).await.unwrap();
    assert_eq!(
        listener.accept().await.unwrap().1,
        second.identity().await.unwrap()
    );
    assert!(matches!(
        first.publish("own", 1).await,
        Err(Error::Denied(_))
    ));
}
