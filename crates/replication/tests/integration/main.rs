//! Tests of the leader and follower state machines.

mod follower;
mod leader;
mod random_histories;
mod simulation;
