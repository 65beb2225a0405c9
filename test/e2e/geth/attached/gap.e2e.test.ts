/** Gaps beside a real geth. `npm run test:chaos -- power` has the case in which the master has the trie. */
import test from 'node:test'
import { runGapTrial } from '#test/chaos/power/gap.ts'
import { needs } from '#test/support/prerequisites.ts'

test("a master without rules heals a gap with a replica's trie", needs('geth'), async () => {
  await runGapTrial({ keys: 4_000, trie: 'replica' })
})

test(
  'without any trie, a replica keeps its blocks and logs, and fetches those of the gap',
  needs('geth'),
  async () => {
    await runGapTrial({ keys: 4_000, trie: 'none' })
  },
)
