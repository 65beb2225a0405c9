/**
 * Compares the error of a failing frame, and of its last step, with the `debug_traceCall` output of geth. Each line of the table
 * has the fork, the call type, the gas, the code, and the step's `error`.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import test from 'node:test'
import '#test/support/wasm.ts'
import type { Fork } from '#ethereum/chain/fork/rules.ts'
import { createEvm } from '#ethereum/revm/evm.ts'
import type { ExitedFrame, RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { tracedHaltText } from '#ethereum/evm/error-text/halt-text.ts'
import { environmentOf } from '#ethereum/evm/environment.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { address, createWorld } from '#ethereum/evm/testing/world.ts'
import { fromUtf8, toHex } from '#base/lib/bytes.ts'

const SENDER = 1
const INNER = 2
const OUTER = 3
const UNUSED = 9
const hexOf = (n: number) => toHex(address(n))
const evm = createEvm()

const table = readFileSync(new URL('./testdata/failed-steps.txt', import.meta.url), 'utf8')
for (const line of table.trimEnd().split('\n')) {
  const [fork, call, gas, program = '', expected] = line.split('|').map((part) => part.trim())
  test(`in ${fork}, a ${call} with ${gas} gas of \`${program}\` ends with ${expected}`, () => {
    const inner = program.replace('unused', hexOf(UNUSED)).replace('outer', hexOf(OUTER))
    const outer = `0 0 0 0 ${call === 'CALL' ? 0 : ''} ${hexOf(INNER)} ${gas} ${call}`
    assert.equal(lastInnerStep(fork as Fork, inner, outer), expected)
    assert.equal(innerError(fork as Fork, inner, outer), expected)
  })
}

/** Returns the fork's `SpecId`. */
function run(fork: Fork, inner: string, outer: string, watcher: RunWatcher): number {
  const accounts = { [INNER]: { balance: 9n, code: code(inner) }, [OUTER]: { code: code(outer) } }
  const world = createWorld(accounts, fork)
  const message = { type: 0, from: address(SENDER), to: address(OUTER), gas: 262_144n, gasPrice: 0n }
  const environment = environmentOf(world.header, world.rules, 'call')
  evm.bind(world.view, environment)
  evm.call({ ...message, value: 0n, nonce: 0n, data: new Uint8Array(0) }, watcher)
  return environment.spec
}

function innerError(fork: Fork, inner: string, outer: string): string {
  const exits: ExitedFrame[] = []
  const spec = run(fork, inner, outer, { frames: { enter() {}, exit: (left) => void exits.push(left) } })
  return tracedHaltText(exits.at(-2) ?? assert.fail('no inner frame'), false, spec)
}

function lastInnerStep(fork: Fork, inner: string, outer: string): string {
  let text = ''
  const steps = {
    hasStack: false,
    hasMemory: false,
    hasStorage: false,
    hasReturnData: false,
    textBytesMax: 0,
    text: (piece: Uint8Array) => void (text += fromUtf8(piece)),
  }
  run(fork, inner, outer, { steps })
  const parsedSteps = JSON.parse(`[${text}]`) as readonly { depth: number; gasCost: number; error?: string }[]
  const { gasCost, error = '' } =
    parsedSteps.findLast(({ depth }) => depth === 2) ?? assert.fail('no inner step')
  assert.equal(gasCost, 0)
  return error
}
