/** Proves the execution outcomes that were recorded from reth 2.5.1, and compares them with Drover's execution. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'node:test'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { witnessFromJson } from '#ethereum/chain/block/witness.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import type { Header } from '#ethereum/chain/header/header.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { fromHex, type Hex, toHex } from '#base/lib/bytes.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { packAccounts } from '#master/client/decode-notification.ts'
import { decodeOutcome } from '#master/client/fetch-outcome.ts'
import { splitOutcome } from '#master/client/split-outcome.ts'
import { createClaimSources } from '#master/prove/changes/claim-sources.ts'
import { RethReplay } from '#test/e2e/execution-clients/replay.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import '#test/support/wasm.ts'

test(
  'every recorded outcome of reth yields the changes of execution, also if a reorg has merged several',
  needs('reth'),
  async () => {
    const genesis = parseGenesis(readFileSync(join(testData('reth'), 'genesis.json'), 'utf8'))
    const reth = new RethReplay('ipc')
    const resultOf = (method: string, params: readonly unknown[]): unknown =>
      reth.recorded({ method, params: [...params] })?.result ?? assert.fail(`${method} is not recorded`)
    const client = {
      call: async (method, params) => resultOf(method, params),
      request: async (method, params) => ({ result: resultOf(method, params) }),
    } as ExecutionClient
    const notified = notifiedOutcomes(reth)
    const { outcome, notification } = createClaimSources(client, {
      notifications: {
        accountsOf: async ({ stateRoot }) => packAccounts(decodeOutcome(notified.get(toHex(stateRoot)))),
      },
      clock: createClock(),
      profile: { now: () => ({ witness: { kind: 'offered', method: 'debug_executionWitness' } }) },
    })
    const headers = new Map<string, Header>([[genesis.header.hash, genesis.header]])
    const seen = { codes: 0, slots: 0 }
    for (const _ of reth.steps.slice(1)) {
      reth.advance()
      for (const hash of reth.chain().filter((each) => !headers.has(each))) {
        const body = blockFromRlp(decodeRlp(fromHex(resultOf('debug_getRawBlock', [hash]) as Hex)))
        const { header } = body
        headers.set(hash, header)
        const executed = deriveBlock(
          { ...body, senders: body.transactions.map((each) => recoverSender(each) ?? assert.fail()) },
          genesis.config.rulesAt(header.number, header.timestamp),
          witnessFromJson(resultOf('debug_executionWitness', [hash])),
        )
        assert.ok('frame' in executed)
        const { delta, before } = executed.frame
        const block = { header, parent: headers.get(header.parentHash) ?? assert.fail(), body }
        // Notifications were recorded only around the first reorg.
        for (const source of notified.has(toHex(header.stateRoot)) ? [outcome, notification] : [outcome])
          assert.deepEqual(await source.fetch(block, new AbortController().signal), { delta, before }, hash)
        seen.codes += delta.codes.length
        seen.slots += delta.slots.count
      }
    }
    assert.ok(headers.size > 34 && seen.codes > 0 && seen.slots > 100, JSON.stringify([headers.size, seen]))
  },
)

interface NotifiedChain {
  readonly blocks: Record<string, { block: { header: { header: { stateRoot: string } } } }>
  readonly execution_outcome: unknown
}

/** Returns the outcome of each block in the recorded chain notifications, by its state root. */
function notifiedOutcomes(reth: RethReplay): Map<string, unknown> {
  const outcomes = new Map<string, unknown>()
  let merged = 0

  for (const notification of reth.notificationsOf('chain')) {
    const { result } = (notification as { params: { result: Record<string, { new: NotifiedChain }> } }).params
    const { blocks, execution_outcome: outcome } = Object.values(result)[0]?.new ?? assert.fail()
    const roots = Object.values(blocks).map(({ block }) => block.header.header.stateRoot)

    for (const [i, own] of splitOutcome(outcome, roots.length).entries()) outcomes.set(roots[i] ?? '', own)
    if (roots.length > 1) merged++
  }

  assert.ok(merged > 0, 'a notification has several blocks')
  return outcomes
}
