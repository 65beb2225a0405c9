/** Decodes the recorded notifications of Base's node in the form of each release (execution-clients/base-replay.ts). */
import assert from 'node:assert/strict'
import test from 'node:test'
import { headerFromJson } from '#ethereum/chain/header/header-json.ts'
import { silent } from '#base/io/logger.ts'
import { createClock } from '#base/io/node/clock/clock.ts'
import { ChainNotifications } from '#master/client/chain-notifications.ts'
import type { OutcomeAccount } from '#master/client/fetch-outcome.ts'
import { createSocketClient } from '#service/runtime/client-address.ts'
import { BaseReplay, type Form } from '#test/e2e/execution-clients/base-replay.ts'
import { needs } from '#test/support/prerequisites.ts'
import { waitFor } from '#test/support/wait.ts'
import '#test/support/wasm.ts'

const WAIT_MS = 30_000

test(
  "every block of Base's node has the same notification if its code is a string",
  needs('base-reth'),
  async () => {
    const recorded = await receiveAll('recorded')
    assert.deepEqual(await receiveAll('1.8'), recorded)

    const accounts = recorded.flat()
    assert.ok(accounts.some(({ claim }) => claim.code !== undefined))
    assert.ok(!accounts.some(({ needsCode }) => needsCode))
  },
)

/** Returns the accounts of each block, as a subscriber receives them. */
async function receiveAll(form: Form): Promise<(readonly OutcomeAccount[])[]> {
  await using stack = new AsyncDisposableStack()
  const replay = new BaseReplay('ipc', form)
  const server = stack.adopt(await replay.listen(), (one) => one.stop())
  const deps = { clock: createClock(), log: silent, webSocket: createSocketClient() }
  const notifications = stack.adopt(new ChainNotifications(server.url, deps), (one) => one.close())
  assert.equal(await notifications.subscribe(), undefined)

  const blocks = []
  while (!replay.isOver) {
    replay.advance()
    const header = headerFromJson(replay.head)
    const notified = async () => {
      const accounts = await notifications.accountsOf(header)
      return typeof accounts === 'string' ? undefined : accounts
    }
    blocks.push(await waitFor(`the notification of block ${header.number}`, WAIT_MS, notified))
  }
  return blocks
}
