import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Header } from '#ethereum/chain/header/header.ts'
import type { WebSocketClient } from '#base/io/net/web-socket.ts'
import { createVirtualClock } from '#base/io/testing/virtual-clock.ts'
import { silent } from '#base/io/logger.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { bigintTo, fromHex, toHex } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { ChainNotifications } from './chain-notifications.ts'
import { unpackAccounts } from './decode-notification.ts'
import '#test/support/wasm.ts'

const HEAD = 10
const word = (value: number): Uint8Array => bigintTo(BigInt(value), 32)

/** Blocks of another branch have another state root. */
function headerOf(number: number, branch = 0): Header {
  return { number, parentHash: toHex(word(number - 1)), stateRoot: word(1_000 * branch + number) } as Header
}

/** Builds a notification in which the account with the first block's number is deleted. */
function notificationOf(kind: 'Commit' | 'Reorg', ...headers: Header[]): object {
  return notificationWith({ info: null, storage: {} }, kind, headers)
}

function notificationWith(account: object, kind: 'Commit' | 'Reorg', headers: readonly Header[]): object {
  const blocks = headers.map(({ number, parentHash, stateRoot }) => {
    const header = { number: `0x${number.toString(16)}`, parentHash, stateRoot: toHex(stateRoot) }
    return [number, { block: { header: { header } } }]
  })
  const state = { [toHex(bigintTo(BigInt(headers[0]?.number ?? 0), 20))]: account }
  const bundle = { state, reverts: headers.map(() => []) }
  return { [kind]: { new: { blocks: Object.fromEntries(blocks), execution_outcome: { bundle } } } }
}

/** Builds an account with new code, which the node has written as `json`. */
function accountWith(code: Uint8Array, json: unknown): object {
  return { info: { nonce: 1, balance: '0x0', code_hash: toHex(keccak256(code)), code: json }, storage: {} }
}

/** Starts a node at block `HEAD`. */
function open() {
  const clock = createVirtualClock()
  const node = {
    isRefusing: false,
    connections: 0,
    isOpen: false,
    notify: (_result: unknown) => {},
    lose: () => {},
  }

  const connect = async () => {
    node.connections++
    node.isOpen = true
    let receive = (_text: string): void => {}
    node.notify = (result) =>
      receive(JSON.stringify({ method: 'reth_subscribeChainNotifications', params: { result } }))
    return {
      send(text: string) {
        const { id, method } = JSON.parse(text)
        const result = method === 'eth_blockNumber' ? `0x${HEAD.toString(16)}` : '0x1'
        const response = node.isRefusing
          ? { error: { code: -32601, message: 'Method not found' } }
          : { result }
        clock.after(1, () => receive(JSON.stringify({ id, ...response })))
      },
      onMessage: (handler: typeof receive) => void (receive = handler),
      onLost: (handler: (cause: unknown) => void) =>
        void (node.lose = () => handler(new Fault('net/lost', 'closed'))),
      close: () => void (node.isOpen = false),
    }
  }
  const warnings: unknown[] = []
  const notifications = new ChainNotifications('ws://node', {
    clock,
    log: { ...silent, warn: (_message, fields) => void warnings.push(fields?.['reason']) },
    webSocket: { connect } as WebSocketClient,
  })

  /** Asks for a block, runs `meanwhile` after 100 ms, and returns the outcome with the time that it took. */
  const ask = async (header: Header, meanwhile = (): void => {}) => {
    const startMs = clock.nowMs()
    const timer = clock.after(100, meanwhile)
    const asking = notifications.accountsOf(header).then((found) => ({ found, ms: clock.nowMs() - startMs }))
    await clock.advance(3_000)
    timer.cancel()

    const { found, ms } = await asking
    return { isFound: typeof found !== 'string', hasWaited: ms >= 100, hasTimedOut: ms >= 2_000 }
  }
  return { clock, node, notifications, warnings, ask }
}

const AT_ONCE = { hasWaited: false, hasTimedOut: false }
const AFTER_WAIT = { hasWaited: true, hasTimedOut: false }

test('a new block waits for its notification, and one from before the subscription does not', async () => {
  const { node, ask } = open()
  assert.deepEqual(await ask(headerOf(HEAD)), { isFound: false, ...AT_ONCE })

  const next = headerOf(HEAD + 1)
  assert.deepEqual(await ask(next, () => node.notify(notificationOf('Commit', next))), {
    isFound: true,
    ...AFTER_WAIT,
  })
  assert.deepEqual(await ask(next), { isFound: true, ...AT_ONCE })
})

test('a block of a reorg gets its own outcome, and so does each block of a merged notification', async () => {
  const { node, ask } = open()
  await ask(headerOf(HEAD))

  node.notify(notificationOf('Commit', headerOf(11)))
  assert.deepEqual(await ask(headerOf(11, 1)), { isFound: false, ...AT_ONCE })
  node.notify(notificationOf('Reorg', headerOf(11, 1)))
  assert.deepEqual(await ask(headerOf(11, 1)), { isFound: true, ...AT_ONCE })

  const merged = [headerOf(12), headerOf(13)] as const
  assert.deepEqual(await ask(merged[0], () => node.notify(notificationOf('Commit', ...merged))), {
    isFound: true,
    ...AFTER_WAIT,
  })
  assert.deepEqual(await ask(merged[1]), { isFound: true, ...AT_ONCE })
})

test('a node that is silent, or sends an unknown form, delays only one block', async () => {
  for (const send of [() => undefined, () => ({ Commit: { new: { blocks: { 11: 'unknown' } } } })]) {
    const { node, ask } = open()
    const first = await ask(headerOf(11), () => send() && node.notify(send()))

    assert.deepEqual([first.isFound, first.hasWaited], [false, true])
    assert.deepEqual(await ask(headerOf(12)), { isFound: false, ...AT_ONCE })
  }
})

test('new code is decoded in the form of each reth, and left to eth_getCode in any other', async () => {
  const { node, notifications, warnings, ask } = open()
  await ask(headerOf(HEAD))

  const delegate = '07'.repeat(20)
  const forms = [
    { code: '0x6001', json: '0x6001', isKnown: true },
    { code: `0xef0100${delegate}`, json: `0xef0100${delegate}`, isKnown: true },
    { code: '0x6001', json: { LegacyAnalyzed: { bytecode: '0x600100', original_len: 2 } }, isKnown: true },
    { code: `0xef0100${delegate}`, json: { Eip7702: { delegated_address: `0x${delegate}` } }, isKnown: true },
    ...[
      null,
      7,
      'YAE=',
      '0x',
      '0x600100',
      [96, 1],
      { Other: {} },
      { LegacyAnalyzed: 1 },
      { Eip7702: {} },
    ].map((json) => ({ code: '0x6001', json, isKnown: false })),
  ]
  for (const [i, { code, json, isKnown }] of forms.entries()) {
    const header = headerOf(HEAD + 1 + i)
    node.notify(notificationWith(accountWith(fromHex(code), json), 'Commit', [header]))

    const accounts = await notifications.accountsOf(header)
    assert.ok(typeof accounts !== 'string', JSON.stringify(json))
    assert.deepEqual(
      unpackAccounts(accounts).map(({ claim, needsCode }) => [claim.code && toHex(claim.code), needsCode]),
      [isKnown ? [code, false] : [undefined, true]],
      JSON.stringify(json),
    )
  }
  assert.deepEqual(warnings, [])
})

test('a notification that cannot be decoded is logged with the reason, once until one can be', async () => {
  const { clock, node, warnings, ask } = open()
  await ask(headerOf(HEAD))

  node.notify(notificationWith({ info: 'unknown' }, 'Commit', [headerOf(11)]))
  node.notify(notificationWith({ info: 'unknown' }, 'Commit', [headerOf(12)]))
  await clock.advance(0)
  assert.equal(warnings.length, 1)
  assert.match(String(warnings[0]), /info must be an object/)

  node.notify(notificationOf('Commit', headerOf(13)))
  node.notify(undefined)
  await clock.advance(0)
  assert.equal(warnings.length, 2)
})

test('a subscription is renewed after a minute without a usable notification, and kept otherwise', async () => {
  const sent = [
    { connections: 1, send: (header: Header) => notificationOf('Commit', header) },
    { connections: 2, send: () => ({ Commit: { new: { blocks: { 11: 'unknown' } } } }) },
    { connections: 2, send: () => undefined },
  ]
  for (const { connections, send } of sent) {
    const { node, ask } = open()
    for (let number = HEAD + 1; number <= HEAD + 30; number++) {
      const notification = send(headerOf(number))
      await ask(headerOf(number), () => notification && node.notify(notification))
    }
    assert.deepEqual([node.connections, node.isOpen], [connections, true])
  }
})

test('new code counts against the limit of the cache', async () => {
  const { clock, node, ask } = open()
  await ask(headerOf(HEAD))

  // Send 100 blocks that each deploy 1 MB.
  const code = new Uint8Array(1e6)
  const account = accountWith(code, toHex(code))
  for (let number = HEAD + 1; number <= HEAD + 100; number++)
    node.notify(notificationWith(account, 'Commit', [headerOf(number)]))
  await clock.advance(0)

  assert.equal((await ask(headerOf(HEAD + 1))).isFound, false)
  assert.equal((await ask(headerOf(HEAD + 100))).isFound, true)
})

test('a lost connection ends the wait, and is opened again for a later block', async () => {
  const { node, ask } = open()
  assert.deepEqual(await ask(headerOf(11), () => node.lose()), { isFound: false, ...AFTER_WAIT })

  const next = headerOf(12)
  assert.deepEqual(await ask(next, () => node.notify(notificationOf('Commit', next))), {
    isFound: true,
    ...AFTER_WAIT,
  })
  assert.equal(node.connections, 2)
})

test('a node that refuses the subscription is asked once a minute, and no block waits for it', async () => {
  const { node, notifications, ask } = open()
  node.isRefusing = true

  for (let i = 1; i <= 30; i++)
    assert.deepEqual(await ask(headerOf(HEAD + i)), { isFound: false, ...AT_ONCE })
  assert.deepEqual([node.connections, node.isOpen], [2, false])
  assert.match(String(await notifications.subscribe()), /Method not found/)
})

test('the subscription ends when no block has needed it for a minute', async () => {
  const { clock, node, ask } = open()
  await ask(headerOf(HEAD))
  assert.equal(node.isOpen, true)

  await clock.advance(60_000)
  assert.equal(node.isOpen, false)
})
