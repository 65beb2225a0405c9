import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { FULL_SIZE_ONLY } from '#test/support/size.ts'
import { runStateSyncSteps } from './attached/independence.ts'

test(
  'a cluster attached to a running geth syncs its state and then serves without it',
  { ...needs('geth'), ...FULL_SIZE_ONLY },
  (t) =>
    runStateSyncSteps(
      { accounts: 10_000, kills: 1, requests: 400, discovery: 'gossip' },
      async (name, step) => t.diagnostic(`${name}: ${await step()}`),
    ),
)
