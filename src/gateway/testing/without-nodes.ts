/** The dependencies of a served head whose gateway has no masters. */
import type { HeadDeps } from '#gateway/head/chosen-head.ts'

export const WITHOUT_NODES: Pick<HeadDeps, 'followNode' | 'nodes' | 'load' | 'hashAt'> = {
  followNode: 'auto',
  nodes: () => ({ feed: undefined, nodes: [], isComplete: true, read: { position: 0, number: 0 }, nowMs: 0 }),
  hashAt: async () => undefined,
  load: () => 0,
}
