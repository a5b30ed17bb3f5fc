//! Resolves paths to inodes on the simulated disk.

use std::io;
use std::path::{Component, Path};
use std::sync::Arc;

use super::op::{Inode, ROOT};
use super::tree::{Node, Tree};

/// A path resolved to its parent directory and final component.
pub(super) struct ResolvedPath {
    pub(super) dir: Inode,
    pub(super) name: Arc<str>,
    /// The inode of the entry, or `None` if the entry does not exist.
    pub(super) inode: Option<Inode>,
}

/// Splits a path into its components, starting at the root. Rejects `..` and names that are not valid UTF-8.
pub(super) fn components(path: &Path) -> io::Result<Vec<&str>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::RootDir | Component::CurDir => {}
            Component::Normal(name) => names.push(name.to_str().ok_or(io::ErrorKind::InvalidFilename)?),
            Component::ParentDir | Component::Prefix(_) => return Err(io::ErrorKind::InvalidFilename.into()),
        }
    }
    Ok(names)
}

/// Returns the inode of the file or directory at `path`.
pub(super) fn lookup(tree: &Tree, path: &Path) -> io::Result<Inode> {
    let mut inode = ROOT;
    for name in components(path)? {
        inode = child(tree, inode, name)?.ok_or(io::ErrorKind::NotFound)?;
    }
    Ok(inode)
}

/// Resolves the parent directory of `path`, which must exist, and the final component, which may be missing. Fails for
/// the root, which has no parent.
pub(super) fn resolve(tree: &Tree, path: &Path) -> io::Result<ResolvedPath> {
    let names = components(path)?;
    let (name, parents) = names.split_last().ok_or(io::ErrorKind::InvalidInput)?;
    let mut dir = ROOT;
    for parent in parents {
        dir = child(tree, dir, parent)?.ok_or(io::ErrorKind::NotFound)?;
    }
    Ok(ResolvedPath { dir, name: Arc::from(*name), inode: child(tree, dir, name)? })
}

pub(super) fn child(tree: &Tree, dir: Inode, name: &str) -> io::Result<Option<Inode>> {
    match tree.node(dir) {
        Some(Node::Dir(entries)) => Ok(entries.get(name).copied()),
        Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
        None => Err(io::ErrorKind::NotFound.into()),
    }
}
