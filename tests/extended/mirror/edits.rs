//! Files whose changes do not fit one piece.

use super::unfinished::EmptyCommit;
use super::*;
use dfs_core::limit::COMMIT_RANGES_MAX;

/// The two names of the file that the tests edit.
const NAMES: [&str; 2] = ["projects/volume/image", "projects/volume/link"];

/// Mirrors a file with two names. Its directory has a quota, which limits the sharing of blobs.
async fn mirrored_file(content: &[u8]) -> (Site, Site, FileInfo) {
    let (source, target) = Site::pair().await;
    source.admin.tree().make_directory(name("volume"), FileTime(7)).await.unwrap();
    let file = source.put("volume/image", content.to_vec()).await.unwrap();
    source.admin.tree().link(file.inode, name("volume/link"), IfExists::Fail).await.unwrap();

    target.mirror_and_check(&source, LIMITS).await;
    target.cluster.run(&["quota", "projects/volume", "--files", "10"]).succeeds();
    (source, target, file)
}

async fn require_content(site: &Site, expected: &[u8]) {
    for path in NAMES {
        assert!(site.admin.get(path).await.unwrap() == expected, "{path} has other bytes");
    }
}

#[tokio::test]
async fn an_interrupted_update_shows_the_old_bytes_and_resumes() {
    let mut content = bytes(3_000_000, 1);
    let (source, target, file) = mirrored_file(&content).await;
    let change = bytes(2_000_000, 2);
    source.admin.overwrite(&file, 500_000, &change[..]).await.unwrap();

    assert!(target.interrupt(&source, LIMITS, |_, bytes| bytes >= 500_000).await);
    require_content(&target, &content).await;

    // Only the missing pieces are sent, once for both names.
    assert!(target.mirror_and_check(&source, LIMITS).await <= 1_500_000);
    content[500_000..2_500_000].copy_from_slice(&change);
    require_content(&target, &content).await;
}

#[tokio::test]
async fn more_changed_ranges_than_one_commit_holds_reach_all_names() {
    let mut content = vec![1; 4 * COMMIT_RANGES_MAX];
    let (source, target, file) = mirrored_file(&content).await;

    let offsets: Vec<u64> = (0..COMMIT_RANGES_MAX as u64 + 100).map(|index| 2 * index).collect();
    for part in offsets.chunks(COMMIT_RANGES_MAX / 2) {
        let holes = part.iter().map(|offset| EditedRange::hole((*offset..offset + 1).into()));
        let commit = Commit {
            ranges: holes.collect(),
            mode: CommitMode::InPlace,
            ..Commit::whole(CommitTarget::Inode(file.inode), Expect::Any, file.size)
        };
        source.admin.writer().write(&mut EmptyCommit(commit)).await.unwrap();
    }

    target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap();
    for offset in offsets {
        content[offset as usize] = 0;
    }
    require_content(&target, &content).await;
}
