import test from 'node:test'
import { needs } from '#test/support/prerequisites.ts'
import { sized } from '#test/support/size.ts'
import { scaled } from '#test/support/wait.ts'
import { runStateSyncSteps } from './attached/independence.ts'

const SMALL = { accounts: 10_000, kills: 1, requests: 400, discovery: 'gossip' } as const
const LARGE = { accounts: 100_000, kills: 8, requests: 100_000, discovery: 'options' } as const

for (const run of sized([SMALL], [SMALL, LARGE]))
  test(
    `a cluster attached to a running geth syncs ${run.accounts} accounts and then serves without it`,
    { ...needs('geth'), timeout: scaled(sized(1_200_000, 6_000_000)) },
    (t) => runStateSyncSteps(run, async (name, step) => t.diagnostic(`${name}: ${await step()}`)),
  )
