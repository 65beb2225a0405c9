/** The long run of the random walk, whose first seeds chunks.test.ts runs. */
import test from 'node:test'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { walkLayeredStore } from './layered-store-walk.ts'

test('a local layer on top of snapshots equals a flat store in 1,000 walks', {
  ...FULL_SIZE_ONLY,
  timeout: scaled(6_000_000),
}, async (t) => {
  for (let seed = 1; seed <= 1_000; seed++)
    await t.test(`seed ${seed}`, async () => void (await walkLayeredStore(seed, 1_000)))
})
