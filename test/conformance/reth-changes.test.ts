/**
 * Proves blocks from the recorded notifications, outcomes and witnesses of reth 2.12.1, and compares their changes with
 * Drover's execution. With DROVER_RETH, `UPDATE=1` records them again (reth-recording.ts).
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import test from 'node:test'
import { blockFromRlp } from '#ethereum/chain/block/block-rlp.ts'
import { witnessFromJson } from '#ethereum/chain/block/witness.ts'
import { decodeRlp } from '#ethereum/chain/codec/rlp.ts'
import { parseGenesis } from '#ethereum/chain/fork/genesis-file.ts'
import { recoverSender } from '#ethereum/chain/transaction/sender.ts'
import { deriveBlock } from '#ethereum/evm/block/derive-block.ts'
import { silent } from '#base/io/logger.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { fromHex, type Hex } from '#base/lib/bytes.ts'
import { ChainNotifications } from '#master/client/chain-notifications.ts'
import type { ExecutionClient } from '#master/client/client.ts'
import { createClaimSources } from '#master/prove/changes/claim-sources.ts'
import { RETH } from '#test/support/prerequisites.ts'
import { readRecording, record, replayOf, type Step } from './reth-recording.ts'
import '#test/support/wasm.ts'

const RECORDED = join(import.meta.dirname, 'testdata', 'reth-changes.json.gz')

if (RETH !== undefined && process.env['UPDATE'] === '1') await record(RECORDED, changesOf)
const { version, genesis, steps } = readRecording(RECORDED)

for (const step of steps)
  test(`each change source of ${version} yields the changes of ${step.name}`, async () => {
    const blocks = await changesOf(replayOf(step), step, genesis)

    assert.ok(blocks.length > 0)
    for (const { executed, notification, outcome, keys } of blocks) {
      assert.deepEqual(outcome, executed)
      assert.deepEqual(keys, executed)
      assert.deepEqual(notification, executed)
    }
  })

test('the recording has new code and reorgs, and no source has had to request code', () => {
  const notifications = steps.map(({ notification }) => notification)
  const requests = steps.flatMap(({ responses }) => Object.keys(responses))

  assert.match(notifications.join(), /"0x5f355f55"/)
  assert.match(notifications.join(), /"0xef0100[\da-f]{40}"/)
  assert.equal(notifications.filter((text) => text.includes('"Reorg"')).length, 2)
  assert.doesNotMatch(requests.join(), /eth_getCode/)
})

/** Gets the changes of a step's blocks by execution, and from each change source. */
async function changesOf(client: ExecutionClient, step: Step, genesisText: string) {
  const { config } = parseGenesis(genesisText)
  const clock = createClock()
  const notifications = new ChainNotifications('ipc:reth', { clock, log: silent, webSocket: socketOf(step) })
  using _ = { [Symbol.dispose]: () => notifications.close() }
  const sources = createClaimSources(client, {
    clock,
    notifications,
    profile: { now: () => ({ witness: { kind: 'offered', method: 'debug_executionWitness' } }) },
  })
  const fetchBlock = async (hash: Hex) =>
    blockFromRlp(decodeRlp(fromHex((await client.call('debug_getRawBlock', [hash])) as Hex)))

  const { signal } = new AbortController()
  const blocks = []
  for (const hash of step.hashes) {
    const body = await fetchBlock(hash)
    const { header } = body
    const derived = deriveBlock(
      { ...body, senders: body.transactions.map((each) => recoverSender(each) ?? assert.fail()) },
      config.rulesAt(header.number, header.timestamp),
      witnessFromJson(await client.call('debug_executionWitness', [hash])),
    )
    assert.ok('frame' in derived, `block ${header.number} executes on its witness`)

    const block = { header, body, parent: (await fetchBlock(header.parentHash)).header }
    blocks.push({
      executed: { delta: derived.frame.delta, before: derived.frame.before },
      notification: await sources.notification.fetch(block, signal),
      outcome: await sources.outcome.fetch(block, signal),
      keys: await sources.keys.fetch(block, signal),
    })
  }
  return blocks
}

/** Returns a socket that is at the genesis block when it accepts a subscription, and then sends a step's notification. */
function socketOf({ notification }: Step): WebSocketClient {
  let receive = (_text: string): void => {}
  const send = (text: string): void => {
    const { id, method } = JSON.parse(text)
    receive(JSON.stringify({ id, result: '0x0' }))
    if (method === 'eth_blockNumber') receive(notification)
  }
  const onMessage = (handler: typeof receive): void => void (receive = handler)
  return { connect: async () => ({ send, onMessage, onLost() {}, close() {} }) }
}
