//! The guide's writes.

pub(crate) fn write(node: &chitchat::ChitchatHandle) -> Result<(), chitchat::Error> {
    node.set("zone", "a")?;
    node.delete("draining")?;
    // On every node, a snapshot contains all of a batch, or none of it.
    node.set_many([("version", "7"), ("schema", "3")])?;
    node.replace_prefix("shard/", [("shard/1", "ready"), ("shard/2", "loading")])?;
    node.replace_prefix("job/", Vec::<(String, String)>::new())?; // deletes all keys of the prefix
    node.apply_batch(chitchat::Batch::new().delete("loading").set("shard/3", "ready"))?;
    Ok(())
}
