//! Wraps an actor, so that its log lines contain its name and its tasks belong to its node.

use dfs_transport::world::Scope;
use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::future::Future;
use tracing::{Instrument, Span};

/// Runs every method of an actor in a tracing span with the actor's name, and in the scope that owns the node's tasks.
pub(super) struct Named<A> {
    actor: A,
    span: Span,
    scope: Option<Scope>,
}

impl<A> Named<A> {
    pub(super) fn new(actor: A, name: &'static str, scope: Option<Scope>) -> Named<A> {
        Named { actor, span: tracing::error_span!(parent: None, "actor", name), scope }
    }

    async fn run<T>(&self, method: impl Future<Output = T>) -> T {
        let method = method.instrument(self.span.clone());
        match &self.scope {
            Some(scope) => scope.enter(method).await,
            None => method.await,
        }
    }
}

impl<A: Actor> Actor for Named<A> {
    type Msg = A::Msg;
    type State = A::State;
    type Arguments = A::Arguments;

    async fn pre_start(&self, me: ActorRef<A::Msg>, arguments: A::Arguments) -> Result<A::State, ActorProcessingErr> {
        self.run(self.actor.pre_start(me, arguments)).await
    }

    async fn post_start(&self, me: ActorRef<A::Msg>, state: &mut A::State) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.post_start(me, state)).await
    }

    async fn post_stop(&self, me: ActorRef<A::Msg>, state: &mut A::State) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.post_stop(me, state)).await
    }

    async fn handle(
        &self,
        me: ActorRef<A::Msg>,
        message: A::Msg,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.handle(me, message, state)).await
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<A::Msg>,
        event: SupervisionEvent,
        state: &mut A::State,
    ) -> Result<(), ActorProcessingErr> {
        self.run(self.actor.handle_supervisor_evt(me, event, state)).await
    }
}
