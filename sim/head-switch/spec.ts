/** The interface between a model of a protocol and the model checker (explore.ts). */

export interface Action<M> {
  readonly actor: string
  readonly what: string
  readonly apply: (model: M) => void
}

export interface Spec<M> {
  create(): M
  copy(model: M): M
  /** Returns the actions that are possible in this state. */
  actions(model: M): Action<M>[]
  /** Applies an action in place, and returns the resulting violation, if any. */
  act(model: M, action: Action<M>): string | undefined
  /** Returns what distinguishes this state from others. The order of the messages does not. */
  essence(model: M): readonly [state: unknown, messages: readonly unknown[]]
  terms(model: M): number
}
