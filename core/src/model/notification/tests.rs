use super::*;

fn notification(events: &[&str], prefix: &str, suffix: &str) -> Notification {
    Notification {
        id: "id".into(),
        list: NotificationList::Queue,
        arn: Notification::arn_of("hook"),
        events: events.iter().map(|event| (*event).to_owned()).collect(),
        prefix: prefix.into(),
        suffix: suffix.into(),
    }
}

#[test]
fn the_arns_of_aws_and_of_minio_name_a_target() {
    let with_arn = |arn: &str| Notification {
        arn: arn.to_owned(),
        ..notification(&["s3:ObjectCreated:*"], "", "")
    };

    for arn in [
        "arn:aws:sqs:us-east-1:123456789012:hook",
        "arn:aws:sns:::hook",
        "arn:aws:lambda:eu-west-1:123456789012:function:hook",
        "arn:minio:sqs::hook:webhook",
        "arn:minio:sqs:us-east-1:hook:webhook",
    ] {
        assert_eq!((with_arn(arn).target(), with_arn(arn).check()), ("hook", Ok(())), "{arn}");
    }
    for arn in ["", "hook", "arn:aws:s3:::hook", "arn:aws:sqs:::", "https://example.org/hook"] {
        assert_eq!(with_arn(arn).check(), Err(NotificationRefusal::InvalidArn(arn.into())));
    }
}

#[test]
fn a_notification_selects_by_type_prefix_and_suffix() {
    let pictures = notification(&["s3:ObjectCreated:*", "s3:ObjectRemoved:Delete"], "in/", ".jpg");

    assert!(pictures.selects(ObjectEvent::Multipart, b"in/a/b.jpg"));
    assert!(pictures.selects(ObjectEvent::Delete, b"in/b.jpg"));
    assert!(!pictures.selects(ObjectEvent::Marker, b"in/b.jpg"));
    assert!(!pictures.selects(ObjectEvent::LifecycleDelete, b"in/b.jpg"));
    assert!(!pictures.selects(ObjectEvent::Put, b"out/in/b.jpg"));
    assert!(!pictures.selects(ObjectEvent::Put, b"in/b.jpg.tmp"));

    for prefix in ["my day=1/", "my+day%3D1/"] {
        let partition = notification(&["s3:ObjectCreated:Put"], prefix, "");
        assert!(partition.selects(ObjectEvent::Put, b"my day=1/a"), "{prefix}");
    }
}

#[test]
fn a_notification_that_would_never_fire_is_refused() {
    for event in ["s3:ObjectAccessed:*", "s3:ObjectCreated:Post", "ObjectCreated:*", "s3:*", ""] {
        let refusal = NotificationRefusal::UnknownEvent(event.into());
        assert_eq!(notification(&[event], "", "").check(), Err(refusal));
    }
    assert!(
        notification(&["s3:ObjectCreated:Put", "s3:ObjectCreated:Post"], "", "").check().is_ok()
    );

    for (prefix, suffix) in [("/in", ""), ("in/*", ""), ("", "*.jpg"), ("", "\n")] {
        let check = notification(&["s3:ObjectCreated:*"], prefix, suffix).check();
        assert_eq!(check, Err(NotificationRefusal::InvalidFilter), "{prefix} {suffix}");
    }
}

#[test]
fn keys_are_encoded_as_in_a_form() {
    assert_eq!(event_key("a b/c+d=é.txt".as_bytes()), "a+b/c%2Bd%3D%C3%A9.txt");
    assert_eq!(event_key(b"\xff%"), "%FF%25");
}
