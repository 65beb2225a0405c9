/** geth's small tracers (eth/tracers/native): 4byteTracer, keccak256PreimageTracer, noopTracer and muxTracer. */
import { FRAME_OPCODE, type RunWatcher } from '#ethereum/revm/run-watcher.ts'
import { precompilesOf } from '#ethereum/evm/precompiles.ts'
import { type Hex, toHex } from '#base/lib/bytes.ts'
import type { TraceBudget } from '#replica/rpc/view/trace-output.ts'
import type { Tracer, TracerDeps } from './tracer.ts'

const CALLS: readonly number[] = [
  FRAME_OPCODE.call,
  FRAME_OPCODE.callCode,
  FRAME_OPCODE.delegateCall,
  FRAME_OPCODE.staticCall,
]
/**
 * The heap sizes of one entry of 4byteTracer, and of one preimage without its data. They count against the
 * trace's memory limit (`budget`), which the tracers of a muxTracer share.
 */
const NAME_BYTES = 200
const PREIMAGE_BYTES = 400

/** Creates a tracer that counts calls by function selector and argument size. */
export function createFourByteTracer({ traced, budget, out }: TracerDeps): Tracer {
  let counts: Record<string, number> = {}
  const precompiles = precompilesOf(traced)
  return {
    watcher: {
      frames: {
        enter({ opcode, to, input }) {
          if (input.length < 4 || !CALLS.includes(opcode) || precompiles.has(toHex(to))) return
          const name: `${Hex}-${number}` = `${toHex(input, 0, 4)}-${input.length - 4}`
          if (counts[name] === undefined) budget.reserve(NAME_BYTES)
          counts[name] = (counts[name] ?? 0) + 1
        },
        exit({ reason }) {
          if (reason === 'FailedDeposit') counts = {} // a failed OP stack deposit transaction reports no calls
        },
      },
    },
    write() {
      out.text(JSON.stringify(counts))
    },
  }
}

/** Creates a tracer that maps the result of each KECCAK256 to its input. */
export function createPreimageTracer({ budget, out }: TracerDeps): Tracer {
  const { preimages, preimage } = collectPreimages(budget)
  return {
    watcher: { preimage },
    write() {
      out.text('{')
      for (const [i, hash] of [...preimages.keys()].sort().entries())
        out.text(`${i === 0 ? '' : ','}"${hash}":`).hex(preimages.get(hash) as Uint8Array)
      out.text('}')
    },
  }
}

/** Returns a watcher's `preimage` callback, and the distinct preimages that it has received, by hash. */
export function collectPreimages(budget: TraceBudget) {
  const preimages = new Map<Hex, Uint8Array>()
  const preimage = (hash: Uint8Array, bytes: Uint8Array): void => {
    const name = toHex(hash)
    if (preimages.has(name)) return
    budget.reserve(PREIMAGE_BYTES + 2 * bytes.length)
    preimages.set(name, bytes)
  }
  return { preimages, preimage }
}

export function createNoopTracer({ out }: TracerDeps): Tracer {
  return {
    watcher: {},
    write() {
      out.text('{}')
    },
  }
}

/** Creates a tracer that runs several tracers in one execution, and keys their results by name, in sorted order. */
export function createMuxTracer(
  tracers: readonly (readonly [name: string, tracer: Tracer])[],
  { out }: TracerDeps,
): Tracer {
  return {
    watcher: combineWatchers(tracers.map(([, { watcher }]) => watcher)),
    write(ended) {
      out.text('{')
      for (const [i, [name, tracer]] of tracers.toSorted(([a], [b]) => (a < b ? -1 : 1)).entries()) {
        out.text(`${i === 0 ? '' : ','}${JSON.stringify(name)}:`)
        tracer.write(ended)
      }
      out.text('}')
    },
  }
}

/** Returns a watcher that passes each event on to all watchers that handle it. It omits the hooks that none of them has. */
function combineWatchers(watchers: readonly RunWatcher[]): RunWatcher {
  const frames = watchers.flatMap((watcher) => watcher.frames ?? [])
  const opcodes = watchers.flatMap((watcher) => watcher.opcodes ?? [])
  const preimages = watchers.flatMap((watcher) => watcher.preimage ?? [])
  const touched = watchers.flatMap((watcher) => watcher.touched ?? [])
  const operations = watchers.flatMap((watcher) => watcher.operations ?? [])

  return {
    // `operations` receives Parity's vmTrace as text. All watchers get it in the form that the first one asks for.
    ...(operations[0] && {
      operations: { ...operations[0], text: (piece) => operations.forEach((each) => each.text(piece)) },
    }),
    ...(frames.length > 0 && {
      frames: {
        enter: (frame) => frames.forEach((each) => each.enter(frame)),
        exit: (left) => frames.forEach((each) => each.exit(left)),
        log: (log) => frames.forEach((each) => each.log?.(log)),
        lateLog: (log) => frames.forEach((each) => each.lateLog?.(log)),
      },
    }),
    ...(opcodes.length > 0 && {
      opcodes: {
        count: (...used) => opcodes.forEach((each) => each.count(...used)),
        slot: (...used) => opcodes.forEach((each) => each.slot(...used)),
        codeAccess: (address) => opcodes.forEach((each) => each.codeAccess(address)),
        codeSize: (...used) => opcodes.forEach((each) => each.codeSize(...used)),
      },
    }),
    ...(preimages.length > 0 && {
      preimage: (hash, bytes) => preimages.forEach((each) => each(hash, bytes)),
    }),
    ...(touched.length > 0 && {
      touched: {
        hasCodes: touched.some(({ hasCodes }) => hasCodes === true),
        account: (account) => touched.forEach((each) => each.account(account)),
      },
    }),
  }
}
