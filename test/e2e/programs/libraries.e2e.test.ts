/**
 * Client library compatibility. viem, ethers, web3.js, web3.py and `cast` each read, send a
 * transaction and wait for it, over HTTP and over a WebSocket. Their results through a gateway must equal
 * those from the geth that the cluster follows.
 */
import assert from 'node:assert/strict'
import test from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { type Hex, keccak256, stringify } from 'viem'
import { messageOf } from '#base/lib/fault.ts'
import { HOLDERS, startTokenChain, TOKEN, type TokenChain } from '#test/e2e/clients/token-chain.ts'
import { ethers } from '#test/e2e/clients/users/ethers.ts'
import { cast, web3Py } from '#test/e2e/clients/users/programs.ts'
import type { Results } from '#test/e2e/clients/users/user.ts'
import { viem } from '#test/e2e/clients/users/viem.ts'
import { web3Js } from '#test/e2e/clients/users/web3-js.ts'
import { Wallet } from '#test/e2e/geth/wallet.ts'
import { needs } from '#test/support/prerequisites.ts'

const USERS = Object.entries({ viem, ethers, 'web3.js': web3Js, 'web3.py': web3Py, cast })
const BLOCK_PAUSE_MS = 1_000
const BLOCKS_PER_SEND_MAX = 100

test('libraries get the same results from a gateway as from geth', needs('geth', 'libraries'), async (t) => {
  const reader = new Wallet('reader')
  const senders = Array.from({ length: 4 * USERS.length }, (_, i) => new Wallet(`sender ${i}`))
  await using chain = await startTokenChain({
    isFromGenesis: true,
    replicas: 1,
    funded: [reader, ...senders],
  })
  for (let i = 0; i < 3; i++) await chain.grow()
  await chain.served()
  const { geth, cluster } = chain
  const hash = keccak256((await geth.rpc('eth_getRawTransactionByBlockNumberAndIndex', '0x2', '0x1')) as Hex)
  const task = (url: string, { key } = reader) => ({ url, key, hash, token: TOKEN, holder: HOLDERS[0] })
  const ways = [
    ['HTTP', geth.http, cluster.gateway.url],
    ['WebSocket', geth.webSocket, cluster.gateway.url.replace('http', 'ws')],
  ] as const
  const violations: string[] = []
  let equal = 0
  const compare = async (what: string, run: (url: string) => Promise<Results>): Promise<void> => {
    for (const [transport, theirs, ours] of ways) {
      try {
        const [wanted, got] = JSON.parse(stringify([await run(theirs), await run(ours)])) as [
          Results,
          Results,
        ]
        for (const name of Object.keys({ ...wanted, ...got }))
          if (isDeepStrictEqual(got[name], wanted[name])) equal++
          else
            violations.push(
              `${what} over ${transport}, ${name}: ${stringify(got[name])}, not ${stringify(wanted[name])}`,
            )
        t.diagnostic(`${what} over ${transport}: ${stringify(got['revert'] ?? got).slice(0, 100)}`)
      } catch (error) {
        violations.push(`${what} over ${transport}: ${messageOf(error).slice(-1_000)}`)
      }
    }
  }
  for (const [name, user] of USERS) await compare(`${name} reads`, (url) => user.read(task(url)))
  for (const [name, user] of USERS)
    await compare(`${name} sends`, (url) => mineUntil(user.send(task(url, senders.pop())), chain))
  assert.deepEqual(violations, [])
  assert.ok(equal > 0)
})

/** Mines the transactions in geth's pool until `sent` settles. */
async function mineUntil(sent: Promise<Results>, { geth, grow, served }: TokenChain): Promise<Results> {
  for (let i = 0; i < BLOCKS_PER_SEND_MAX; i++) {
    const results = await Promise.race([sent, sleep(BLOCK_PAUSE_MS)])
    if (results !== undefined) return results
    const { pending } = (await geth.rpc('txpool_content')) as {
      pending: Record<Hex, Record<string, { hash: Hex }>>
    }
    const waiting = Object.values(pending).flatMap((byNonce) => Object.values(byNonce))
    await grow(
      (await Promise.all(waiting.map(({ hash }) => geth.rpc('eth_getRawTransactionByHash', hash)))) as Hex[],
    )
    await served()
  }
  throw new Error(`no result after ${BLOCKS_PER_SEND_MAX} blocks`)
}
