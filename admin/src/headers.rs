//! Request headers that the agent's commands send. They are not part of the API. Earlier agents
//! ignore them, whereas they would reject a query parameter.

/// The client has no use for values of more bytes, so descriptions of nodes may omit them.
pub const MAX_VALUE_LEN: &str = "chitchat-max-value-len";
