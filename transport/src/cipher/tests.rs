use super::*;
use crate::world::EntropySource;
use crate::world::production::SystemEntropy;

const KEY: EncryptionKey = EncryptionKey([6; 32]);

struct Sevens;

impl EntropySource for Sevens {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The expected values were computed with OpenSSL's HKDF and AES-256-GCM.
#[test]
fn keys_and_messages_match_an_independent_implementation() {
    assert_eq!(
        hex(&wrapping_key(&[1; 32]).0),
        "92b026c29ed45f8b7fc589463b8762447932690ac91de6a4d3f0fc9a8e724e0e"
    );

    let mut sealer = Sealer::new(&KEY, Purpose::Record, &Entropy::new(Sevens));
    sealer.seal(b"context", &mut []);
    let mut message = *b"second message";
    let seal = sealer.seal(b"context", &mut message);
    assert_eq!(hex(&message), "4c7952f90c00b185218ac20abc4c");
    assert_eq!(hex(&seal.tag), "8f7b15863b96f2c177d464e5fb639af5");
}

#[test]
fn a_message_opens_only_unchanged_and_with_its_key_purpose_and_context() {
    let mut sealer = Sealer::new(&KEY, Purpose::Backup, &Entropy::new(SystemEntropy));
    let sealed = sealer.seal_message(b"context", b"text".to_vec());
    assert_eq!(open_message(&KEY, Purpose::Backup, b"context", &sealed).unwrap(), b"text");

    assert_eq!(open_message(&EncryptionKey([5; 32]), Purpose::Backup, b"context", &sealed), None);
    assert_eq!(open_message(&KEY, Purpose::Record, b"context", &sealed), None);
    assert_eq!(open_message(&KEY, Purpose::Backup, b"other", &sealed), None);

    for offset in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[offset] ^= 1;
        assert_eq!(open_message(&KEY, Purpose::Backup, b"context", &changed), None);
        assert_eq!(open_message(&KEY, Purpose::Backup, b"context", &sealed[..offset]), None);
    }
}

#[test]
fn a_data_key_is_unwrapped_only_for_its_cluster_node_and_store() {
    let entropy = Entropy::new(SystemEntropy);
    let owner = DataKeyOwner { cluster: ClusterId(1), node: NodeId(2), store: StoreId(3) };
    let wrapped = owner.new_data_key(&KEY, &entropy);

    let data_key = owner.unwrap_key(&KEY, wrapped).unwrap();
    assert_ne!(owner.unwrap_key(&KEY, owner.new_data_key(&KEY, &entropy)).unwrap(), data_key);

    assert_eq!(owner.unwrap_key(&EncryptionKey([5; 32]), wrapped), None);
    for other in [
        DataKeyOwner { cluster: ClusterId(9), ..owner },
        DataKeyOwner { node: NodeId(9), ..owner },
        DataKeyOwner { store: StoreId(9), ..owner },
    ] {
        assert_eq!(other.unwrap_key(&KEY, wrapped), None);
    }
}

#[tokio::test]
async fn only_the_recovery_key_opens_what_is_sealed_for_it() {
    use crate::authority::Authority;
    let world = crate::world::World::production("test");
    let [root, other] = [(); 2].map(|()| Authority::create_root(&world).unwrap());
    let seal = |root: &Authority| seal_for_root(&root.certificate_der(), [9; 32], &world.entropy);

    let sealed = seal(&root).unwrap();
    assert_ne!(sealed.value.ciphertext, [9; 32]);
    assert_eq!(open_with_root(root.private_key().unwrap(), sealed), Some([9; 32]));
    assert_eq!(open_with_root(other.private_key().unwrap(), sealed), None);
    assert_eq!(seal(&Authority::create(&world).unwrap()), None);
}
