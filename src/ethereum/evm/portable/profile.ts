/**
 * Derives a block's profile from the node's outputs of the probe. The environment and the prices are taken from those
 * outputs, and the probe is then run here under each recent fork. An opcode is confirmed if its snippet has the same
 * output and gas under the fork that fits best.
 */
import type { BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { type CallProfile, ENVIRONMENT } from '#ethereum/chain/call-profile.ts'
import { Lookup, type StateView } from '#ethereum/chain/state-view.ts'
import { bigintTo, fromHex, type Hex, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import { type Pace, unpaced } from '#base/lib/pace.ts'
import { complete, type Steps } from '#base/lib/steps.ts'
import { callEvm } from '#ethereum/revm/evm.ts'
import { type EvmEnvironment, SPEC } from '#ethereum/revm/evm-values.ts'
import { keccak256 } from '#ethereum/revm/keccak.ts'
import { type CallOutcome, runMessage } from '#ethereum/evm/call/call.ts'
import { overrideState } from '#ethereum/evm/call/overrides.ts'
import { messageFrom } from '#ethereum/evm/message.ts'
import { blockProbe, PRICES, type Program, type Row, rowsOf } from './probe.ts'

const FORKS = ['osaka', 'amsterdam', 'prague', 'cancun'] as const
/** Without these, no call can be trusted. */
const ESSENTIAL = ['base', 'depth', 'CALL']
/** A larger difference is the output of a snippet that failed. */
const SURCHARGE_MAX = 1_000_000n
const TRIAL_GAS = 1_000_000n

type Fit = Pick<CallProfile, 'fork' | 'surcharges' | 'environment'>

/**
 * Returns the profile of a block.
 *
 * @param outputs the node's result for each program of the probe
 * @param identityAt returns whatever else must change the fingerprint, for the block's timestamp in seconds
 * @param last the previous profile, which usually fits and then saves the search
 * @throws Fault evm/not-portable
 */
export function profileFrom(
  { block, outputs }: { readonly block: BlockRef; readonly outputs: readonly string[] },
  identityAt: (timestamp: number) => string,
  last?: CallProfile,
): CallProfile {
  const { items } = blockProbe()
  const rows = rowsOf(outputs[0] ?? '')
  if (rows.length !== items.length || !outputs.every((output) => /^0x([\da-f]{64})+$/.test(output)))
    throw new Fault(
      'evm/not-portable',
      'the node ignores state overrides, or has changed the output of the probe',
    )
  const environment = Object.fromEntries(
    ENVIRONMENT.map((name) => [name, `0x${wordOf(rows, name).toString(16)}`]),
  )
  const seen = { environment: environment as CallProfile['environment'] }
  const identity = identityAt(Number(seen.environment.TIMESTAMP))
  const attempt = (fit: Fit) => compare({ ...fit, block }, outputs, identity)
  const again = last && attempt({ ...seen, fork: last.fork, surcharges: last.surcharges })
  if (again !== undefined && again.profile.fingerprint === last?.fingerprint) return again.profile
  const { profile } = FORKS.map((fork) => {
    const own = attempt({ ...seen, fork, surcharges: [] }).rows
    const differences = Object.keys(PRICES).map((name) => wordOf(rows, name) - wordOf(own, name))
    const surcharges = differences.map((gas) => (gas * gas > SURCHARGE_MAX ** 2n ? 0 : Number(gas)))
    return attempt({ ...seen, fork, surcharges })
  }).reduce((best, next) => (next.equalRows > best.equalRows ? next : best))
  if (ESSENTIAL.some((name) => profile.unconfirmed.includes(name)))
    throw new Fault('evm/not-portable', "memory, calls or jumps differ from those of Ethereum's recent forks")
  return profile
}

function wordOf(rows: readonly Row[], name: string): bigint {
  return rows[blockProbe().items.findIndex((item) => item.name === name)]?.word ?? 0n
}

function compare(fit: Fit & Pick<CallProfile, 'block'>, outputs: readonly string[], identity: string) {
  const { programs, items } = blockProbe()
  const environment = environmentOf(fit)
  const parentHash = bigintTo(BigInt(fit.environment.BLOCKHASH), 32)
  const view: StateView = {
    account: () => Lookup.absent,
    slot: (_address, _slot, out) => (out.fill(0, 0, 32), Lookup.absent),
    code: () => undefined,
    blockHash: (_number, out) => (out.set(parentHash), Lookup.found),
  }
  const run = (program: Program, gas: bigint): string => {
    const outcome = complete(
      runProgram(program, { view, environment, gas, origin: originOf(fit), pace: unpaced }),
    )
    return outcome.kind === 'returned' ? toHex(outcome.output) : '0x0'
  }
  const startGas = (output = '0x0'): bigint => BigInt(output.slice(0, 66))
  const gasCap = BigInt.asUintN(64, TRIAL_GAS + startGas(outputs[1]) - startGas(run(programs[1], TRIAL_GAS)))
  const output = run(programs[0], gasCap)
  const [theirs, rows] = [rowsOf(outputs[0] ?? ''), rowsOf(output)]
  // A precompile's code hash depends on whether someone has sent it ether.
  const textOf = (row: Row | undefined, i: number) =>
    items[i]?.name ? row?.text : `${row?.gasUsed} ${row?.word}`
  const isEqual = items.map((_, i) => textOf(theirs[i], i) === textOf(rows[i], i))
  const unconfirmed = [
    // A failure that uses all its gas looks the same, whatever has caused it.
    ...items.flatMap(({ name, to, gas }, i) => {
      if (name === undefined) return isEqual[i] ? [] : `0x${BigInt(to).toString(16)}`
      return isEqual[i] && Number(rows[i]?.gasUsed) < gas ? [] : name.split(' ')
    }),
    ...(startGas(output) === startGas(outputs[0]) ? [] : ['defaultGas']),
    ...(startGas(run(programs[2], gasCap)) === startGas(outputs[2]) ? [] : ['givenGas']),
  ]
  const precompiles = theirs.map(textOf).filter((_, i) => items[i]?.name === undefined)
  const isCapFixed = !unconfirmed.includes('defaultGas') && gasCap !== environment.gasLimit
  const parts = [identity, fit.fork, fit.surcharges, unconfirmed, precompiles, isCapFixed && `${gasCap}`]
  const fingerprint = toHex(keccak256(utf8(JSON.stringify(parts))), 0, 8)
  const profile: CallProfile = { ...fit, fingerprint, unconfirmed, gasCap: `0x${gasCap.toString(16)}` }
  return { profile, rows, equalRows: isEqual.filter(Boolean).length }
}

/** Builds the EVM's environment from what the node's opcodes returned. The header may say otherwise. */
export function environmentOf({ fork, surcharges, environment: seen }: Fit): EvmEnvironment {
  // A value that does not fit differs in the comparison, which leaves its opcode unconfirmed.
  const cut = (name: keyof typeof seen, bits: number): bigint => BigInt.asUintN(bits, BigInt(seen[name]))
  return {
    checks: 'call',
    spec: SPEC[fork],
    surcharges,
    chainId: cut('CHAINID', 64),
    number: Number(cut('NUMBER', 52)),
    timestamp: Number(cut('TIMESTAMP', 52)),
    gasLimit: cut('GASLIMIT', 64),
    baseFee: cut('BASEFEE', 64),
    beneficiary: bigintTo(cut('COINBASE', 160), 20),
    difficulty: 0n,
    prevRandao: bigintTo(cut('PREVRANDAO', 256), 32),
    blob: { excessGas: 0n, gasPrice: cut('BLOBBASEFEE', 128), fraction: 1n, blobsPerTransactionMax: 0 },
  }
}

/** Returns the sender of a call that names none. */
export function originOf({ environment }: Fit): Uint8Array {
  return bigintTo(BigInt.asUintN(160, BigInt(environment.ORIGIN)), 20)
}

/** Where a program runs. `gas` is the cap, and `origin` the default sender. */
export interface ProgramContext {
  readonly view: StateView
  readonly environment: EvmEnvironment
  readonly gas: bigint
  readonly origin: Uint8Array
  readonly pace: Pace
  readonly isSliceOver?: (() => boolean) | undefined
}

/** Runs a program on Drover's EVM, without the guard. */
export function* runProgram({ call, overrides = {} }: Program, context: ProgramContext): Steps<CallOutcome> {
  const { view, environment, gas: cap, origin } = context
  const accounts = Object.entries(overrides).map(([address, { code, balance, stateDiff = {} }]) => {
    const slots = new Map(Object.entries(stateDiff).map(([slot, value]) => [slot as Hex, fromHex(value)]))
    return [address as Hex, { code: fromHex(code), balance: BigInt(balance), stateDiff: slots }] as const
  })
  const overridden = overrideState(view, new Map(accounts), undefined)
  if ('kind' in overridden) return overridden
  const input = { from: origin, to: fromHex(call.to ?? ''), input: fromHex(call.data ?? '0x') }
  const gas = call.gas !== undefined && BigInt(call.gas) < cap ? BigInt(call.gas) : cap
  const message = messageFrom(input, environment, gas)
  return 'kind' in message
    ? message
    : yield* runMessage(callEvm(), message, environment, { ...context, view: overridden.view })
}
