/**
 * Benchmark: the CPU time of every precompile in a replica and in geth. Each request is an `eth_call` to a
 * contract that repeats one precompile call for a fixed amount of gas. It returns the output and the gas that is
 * left, which must equal geth's.
 */
import assert from 'node:assert/strict'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { code } from '#ethereum/evm/testing/bytecode.ts'
import { concatBytes, toHex } from '#base/lib/bytes.ts'
import { createPrng } from '#base/lib/prng.ts'
import { modexpInput, readCases } from '#test/conformance/runner/precompiles.ts'
import { needs, testData } from '#test/support/prerequisites.ts'
import { exitWithError } from '#tools/lib/flags.ts'
import { SPEC } from '#ethereum/revm/evm-values.ts'
import type { Bench } from './bench.ts'
import { startServers } from './fees-servers.ts'
import { pin } from './pinned-process.ts'
import { type CpuResult, measureCpu, type Server } from './workload/cpu.ts'

const CALL_GAS = 16_000_000
/** Hashes, the identity and MODEXP take so little time for their gas that the rest of a request would distort them. */
const loopGasOf = (address: number): number => (address >= 2 && address <= 5 ? 12_000_000 : 2_000_000)
const CONTRACT = `0x${'c0'.repeat(20)}`

interface Shape {
  readonly what: string
  readonly address: number
  readonly input: Uint8Array
  /** For an invalid input: the gas that each call receives and loses. */
  readonly failsWithGas?: number
}

export const bench: Bench = {
  name: 'precompiles',
  summary: 'CPU time of every precompile in a replica vs. geth',
  flags: ['only'],
  async run({ quick, flags, log }) {
    const { skip } = needs('geth', 'precompiles')
    if (skip !== undefined) exitWithError('bench', skip)
    const shapes = allShapes()
    assert.deepEqual(
      new Set(shapes.map(({ address }) => address)),
      new Set([...precompilesOf({ spec: SPEC.amsterdam })].map(Number)),
    )
    const { servers, stop } = await startServers(0, log)
    try {
      const gethFirst = servers
        .toReversed()
        .map(({ name, url, pid }): Server => ({ server: name, url, pids: [pid() as number] }))
      // The speeds of virtual cores vary independently.
      for (const { pids } of gethFirst) pin(pids[0], 0)
      const rows = []
      const headline = { dearest: 0 }
      let requests = 0
      for (const shape of shapes.filter(({ what }) => new RegExp(flags['only'] ?? '').test(what))) {
        const turnsPerRound = quick ? 1 : 2
        const [geth, replica] = (await measureCpu(gethFirst, {
          what: shape.what,
          rounds: quick ? 3 : 7,
          warmUpRounds: requests === 0 ? 10 : 1,
          turnsPerRound,
          connections: 1,
          // No two requests are equal, so no cache can answer them.
          draw: () => Array.from({ length: turnsPerRound }, () => requestOf(shape, CALL_GAS + requests++)),
        })) as [CpuResult, CpuResult]
        log(`${shape.what}: ${replica.row.ratio.toFixed(2)}`)
        rows.push({ ...replica.row, geth_us: geth.row.us })
        headline.dearest = Math.max(headline.dearest, replica.row.ratio)
      }
      return { rows, headline }
    } finally {
      await stop()
    }
  },
}

function allShapes(): Shape[] {
  const prng = createPrng('precompiles')
  const vector = (what: string, file: string, name = ''): Shape => {
    const cases = readCases(testData('precompiles'), `${file}.json`)
    const { address, input } =
      cases.find((one) => one.name.includes(name)) ?? assert.fail(`no vector ${name}`)
    return { what, address, input }
  }
  const number = (bytes: number, last = 0xab) => prng.bytes(bytes).fill(0xcd, 0, 1).fill(last, -1)
  const modexp = (what: string, exponent: Uint8Array, modulus: Uint8Array): Shape => ({
    what: `modexp, ${8 * modulus.length} bits, ${what}`,
    address: 5,
    input: modexpInput(number(modulus.length).fill(0x7f, 0, 1), exponent, modulus),
  })
  /** Builds an input from the first `count` terms of the vectors whose names contain `name`. */
  const series =
    (what: string, file: string, name: string, termBytes: number) =>
    (count: number): Shape => {
      const cases = readCases(testData('precompiles'), `${file}.json`).filter((one) =>
        one.name.includes(name),
      )
      const input = concatBytes(...cases.map((one) => one.input)).subarray(0, count * termBytes)
      assert.equal(input.length, count * termBytes, `${file} has too few terms`)
      return { what: `${what} of ${count}`, address: cases[0]?.address as number, input }
    }
  const bnPairing = series('BN254 pairing', 'bn256Pairing', 'jeff', 192)
  const blsPairing = series('BLS12-381 pairing', 'blsPairing', 'matter', 384)
  const kzg = vector('KZG opening', 'pointEvaluation')
  const invalid = ({ what, address, input }: Shape, at: number, failsWithGas: number): Shape => ({
    what: `${what}, invalid`,
    address,
    input: input.with(at, (input.at(at) as number) ^ 1),
    failsWithGas,
  })
  return [
    vector('ecrecover', 'ecRecover', ' ValidKey'),
    ...['SHA-256', 'RIPEMD-160', 'identity'].flatMap((name, i) =>
      [64, 8_192].map((bytes) => ({
        what: `${name}, ${bytes} bytes`,
        address: 2 + i,
        input: prng.bytes(bytes),
      })),
    ),
    ...[8, 16, 32, 48, 256].map((bytes) => modexp('odd', number(32), number(bytes))),
    ...[32, 256].flatMap((bytes) => [
      modexp('even', number(32), number(bytes, 0xa8)),
      modexp('power of two', number(32), new Uint8Array(bytes).fill(0x80, 0, 1)),
      modexp('exponent 3', Uint8Array.of(3), number(bytes)),
    ]),
    ...[256, 1_024].map((bytes) => modexp('exponent 65537', Uint8Array.of(1, 0, 1), number(bytes))),
    vector('BN254 addition', 'bn256Add', 'chfast1'),
    vector('BN254 multiplication', 'bn256ScalarMul', 'chfast3'),
    ...[1, 4, 12].map(bnPairing),
    ...[12, 60_000].map((rounds) => ({
      what: `BLAKE2 F, ${rounds} rounds`,
      address: 9,
      input: Uint8Array.of(0, 0, rounds >> 8, rounds, ...prng.bytes(208), 1),
    })),
    kzg,
    ...[1, 2].flatMap((group) => [
      vector(`BLS12-381 G${group} addition`, `blsG${group}Add`, 'matter'),
      ...[1, 8, 128].map(
        series(`BLS12-381 G${group} MSM`, `blsG${group}MultiExp`, 'matter', 128 * group + 32),
      ),
      vector(`BLS12-381 map to G${group}`, `blsMapG${group}`, 'matter'),
    ]),
    ...[2, 8].map(blsPairing),
    vector('P256VERIFY', 'p256Verify'),
    invalid(bnPairing(4), -1, 181_000),
    invalid(kzg, 95, 50_000),
  ]
}

/** The contract reverts if the precompile does not succeed or fail as the shape says. */
function requestOf({ address, input, failsWithGas }: Shape, gas: number): string {
  const LT = '.10'
  const EQ = '.14'
  const loop = code(`CALLDATASIZE 0 0 CALLDATACOPY 0
    JUMPDEST POP 0 0 CALLDATASIZE 0 ${address} ${failsWithGas ?? 'GAS'} STATICCALL GAS ${gas - loopGasOf(address)} ${LT} 8 JUMPI
    ${failsWithGas === undefined ? 1 : 0} ${EQ}`)
  const end = code(`${loop.length + 8} JUMPI 0 0 REVERT
    JUMPDEST GAS 0 MSTORE RETURNDATASIZE 0 32 RETURNDATACOPY RETURNDATASIZE 32 ADD 0 RETURN`)
  const call = { to: CONTRACT, input: toHex(input), gas: `0x${gas.toString(16)}` }
  const params = [call, 'latest', { [CONTRACT]: { code: toHex(concatBytes(loop, end)) } }]
  return JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_call', params })
}
