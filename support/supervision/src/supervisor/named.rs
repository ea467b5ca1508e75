//! Wraps an actor, so that its log lines contain its name and its tasks belong to its node.

use dfs_transport::world::Scope;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::future::Future;
use tracing::{Instrument, Span};

const IS_RUNNING: &str = "ractor calls no method after `post_stop`";

/// Runs every method of an actor in a tracing span with the actor's name, and in the scope that
/// owns the node's tasks.
pub(super) struct Named<A> {
    actor: A,
    span: Span,
    scope: Scope,
}

impl<A> Named<A> {
    pub(super) fn new(actor: A, name: &str, scope: Scope) -> Named<A> {
        Named { actor, span: tracing::error_span!(parent: None, "actor", name), scope }
    }

    /// Runs one of the actor's methods inside its tracing span and task scope.
    async fn run<T>(&self, method: impl Future<Output = T>) -> T {
        self.scope.enter(method.instrument(self.span.clone())).await
    }
}

impl<A: Actor> Actor for Named<A> {
    type Msg = A::Msg;
    /// `None` once the actor has stopped.
    type State = Option<A::State>;
    type Arguments = A::Arguments;

    async fn pre_start(
        &self,
        me: ActorRef<A::Msg>,
        arguments: A::Arguments,
    ) -> Result<Self::State, ActorProcessingErr> {
        self.run(self.actor.pre_start(me, arguments)).await.map(Some)
    }

    async fn post_start(
        &self,
        me: ActorRef<A::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.post_start(me, state.as_mut().expect(IS_RUNNING))).await
    }

    async fn post_stop(
        &self,
        me: ActorRef<A::Msg>,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        // Drop the state here. ractor would send it to the supervisor, and its tasks would outlive
        // the restart.
        let mut state = state.take().expect(IS_RUNNING);
        self.run(self.actor.post_stop(me, &mut state)).await
    }

    async fn handle(
        &self,
        me: ActorRef<A::Msg>,
        message: A::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.handle(me, message, state.as_mut().expect(IS_RUNNING))).await
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.handle_supervisor_evt(me, event, state.as_mut().expect(IS_RUNNING)))
            .await
    }
}
