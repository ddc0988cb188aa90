use base64::DecodeError;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use chitchat::{ChitchatHandle, Error, LiveValuesWatcher};

pub(crate) fn publish_filter(node: &ChitchatHandle, filter: &[u8]) -> Result<(), Error> {
    node.set("filter", BASE64_STANDARD.encode(filter))?;
    Ok(())
}

pub(crate) fn watch_filters(node: &ChitchatHandle) -> LiveValuesWatcher<Vec<u8>, DecodeError> {
    node.watch_key("filter", |text| BASE64_STANDARD.decode(text))
}
