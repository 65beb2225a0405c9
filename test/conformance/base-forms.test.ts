/** Decodes what Base's node 1.8 has notified (execution-clients/base-replay.ts). */
import assert from 'node:assert/strict'
import test from 'node:test'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { toHex } from '#base/lib/bytes.ts'
import { ChainNotifications } from '#master/client/chain-notifications.ts'
import { unpackAccounts } from '#master/client/decode-notification.ts'
import { decodeOutcome, type OutcomeAccount } from '#master/client/fetch-outcome.ts'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { BaseReplay } from '#test/e2e/execution-clients/base-replay.ts'
import { contract } from '#test/e2e/geth/wallet.ts'
import { waitFor } from '#test/support/wait.ts'
import '#test/support/wasm.ts'

const WAIT_MS = 30_000

test("each notification of Base's node has its block's outcome, with all new code", async () => {
  await using stack = new AsyncDisposableStack()
  const replay = new BaseReplay('ipc', '1.8')
  const server = stack.adopt(await replay.listen(), (one) => one.stop())
  const deps = { clock: createClock(), log: silent, webSocket: createSocketClient() }
  const notifications = stack.adopt(new ChainNotifications(server.url, deps), (one) => one.close())
  assert.equal(await notifications.subscribe(), undefined)

  const accounts: OutcomeAccount[] = []
  while (!replay.isOver) {
    replay.advance()
    const header = headerFromJson(replay.head)
    const notified = await waitFor(`the notification of block ${header.number}`, WAIT_MS, async () => {
      const found = await notifications.accountsOf(header)
      return typeof found === 'string' ? undefined : unpackAccounts(found)
    })

    const outcome = replay.recorded({ method: 'reth_getBlockExecutionOutcome', params: [replay.head.hash] })
    assert.deepEqual(byAddress(notified), byAddress(decodeOutcome(outcome?.result)))
    accounts.push(...notified)
  }

  const codes = accounts.flatMap(({ claim }) => (claim.code ? toHex(claim.code) : []))
  assert.ok(codes.includes(contract('Token').runtime), 'a deployment')
  assert.ok(codes.includes(`0xef0100${'a1'.repeat(20)}`), 'a delegation')
  assert.ok(codes.includes('0xef'), 'the code that Everest installs')
  assert.ok(!accounts.some(({ needsCode }) => needsCode))
})

function byAddress(accounts: readonly OutcomeAccount[]): Map<string, OutcomeAccount> {
  return new Map(accounts.map((account) => [toHex(account.claim.address), account]))
}
