/** A gateway's head without links: a main thread's and a worker's view, to which a test gives the same statuses. */
import { createPrng } from '#base/lib/prng.ts'
import type { HeadChooser, HeadDeps } from '#gateway/head/chosen-head.ts'
import { Publisher } from '#gateway/threads/publisher.ts'
import { createStandaloneHead } from '#gateway/head/standalone-head.ts'
import { WorkerHead } from '#gateway/threads/worker-head.ts'
import type { SharedState } from '#gateway/threads/worker-messages.ts'

/**
 * Creates the head of a standalone gateway, as its worker sees it. The worker's `take` also reaches the main
 * thread, first, and both ask for the end of the feed with this nonce.
 */
export function createTestHead(nonce: number, deps: Omit<HeadDeps, 'publish'>): WorkerHead {
  const state = (): SharedState => ({ ...chooser.state(), identity: undefined, conditions: [] })
  const chooser: HeadChooser = createStandaloneHead(nonce, {
    ...deps,
    giveUp() {},
    publish: () => publisher.publish(),
  })
  const publisher: Publisher = new Publisher({ state })

  const worker = new WorkerHead({
    ...deps,
    main: { memory: publisher.memory, post() {} },
    random: { ...createPrng(1), unit: () => nonce / 2 ** 32 },
    moved() {},
    learn() {},
  })
  publisher.workers.add({ post: () => void Promise.resolve().then(() => worker.changed()) })

  const take = worker.take.bind(worker)
  worker.take = (input, feed) => {
    chooser.take(input, feed)
    take(input, feed)
  }
  return worker
}
