//! Tests of authentication and authorization.

mod authorizer;
mod logins;
