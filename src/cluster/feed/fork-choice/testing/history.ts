/**
 * A text notation for feed histories in tests. A block is written as its number and the name of its branch,
 * `5b`, or as `5` on the trunk. P is the id of the master that writes the record. Each command produces one
 * record, except `chain` (several) and `incarnation` (none):
 * - `generation P [rewind] [base=B [safe=B] [finalized=B]]`: `base` makes it an attached feed, and `rewind`
 *   the feed of a dev node
 * - `rebase P after=B base=B [safe=B] [finalized=B]`
 * - `frame P BLOCK PARENT [PART/OF] [delta=D] [level=L]`
 * - `chain P FROM TO`: the frames of the trunk's blocks FROM to TO
 * - `head P BLOCK [safe=B] [finalized=B] [claims=B,…]`
 * - `heartbeat P [PHASE] [head=B] [client=C] [claims]`
 * - `lease P ID [client=C]` and `release P ID`: request and end a maintenance lease for the node C
 * - `raise P SCHEMA`: raises the version of the records' encoding, which is 2 in all other records
 * - `foreign P`: a record from another cluster
 * - `incarnation P EPOCH [INCARNATION]`: sets the two numbers that identify P's process in its later records
 */
import type { BlockHash, BlockRef } from '#ethereum/chain/block/block-ref.ts'
import { assert } from '#base/lib/assert.ts'
import { fromHex, fromUtf8, toHex, utf8 } from '#base/lib/bytes.ts'
import { Fault } from '#base/lib/fault.ts'
import type { FeedEffect } from '#cluster/feed/fork-choice/effects.ts'
import { createFeedMachine, type FeedMachine } from '#cluster/feed/fork-choice/machine.ts'
import type { Envelope, FeedRecord, FramePart, Phase, RecordBody } from '#cluster/feed/records/records.ts'
import { describeMismatch } from '#cluster/feed/fork-choice/mismatch.ts'
import type { Level } from '#ethereum/chain/block/frame.ts'

interface ProducerIncarnation {
  readonly epoch: number
  readonly incarnation: bigint
  sequence: number
}

/** Builds a list of feed records from commands in the text notation. */
export class History {
  readonly records: FeedRecord[] = []
  readonly #incarnations = new Map<string, ProducerIncarnation>()

  /** Runs a command and returns the new records. */
  command(line: string): readonly FeedRecord[] {
    const [verb = '', producer = 'm1', ...args] = line.split(/\s+/)
    const before = this.records.length

    if (verb === 'incarnation') {
      const [epoch, incarnation] = args
      this.#incarnations.set(producer, {
        epoch: Number(epoch),
        incarnation: BigInt(incarnation ?? epoch ?? 1),
        sequence: 0,
      })
    } else if (verb === 'chain') {
      for (let number = Number(args[0]); number <= Number(args[1]); number++)
        this.#append(producer, frameOf([`${number}`, `${number - 1}`], producer))
    } else if (verb === 'foreign') {
      this.#append(producer, heartbeatOf([]), { cluster: 'another' })
    } else if (verb === 'raise') {
      this.#append(producer, { kind: 'schemaRaise' }, { schema: Number(args[0]) })
    } else {
      const body = BODIES[verb]
      assert(body !== undefined, `unknown command: ${line}`)
      this.#append(producer, body(args, producer))
    }
    return this.records.slice(before)
  }

  #append(producer: string, body: RecordBody, other: Partial<Envelope> = {}): void {
    const current = this.#incarnations.get(producer) ?? { epoch: 1, incarnation: 1n, sequence: 0 }
    this.#incarnations.set(producer, current)
    current.sequence++
    this.records.push({ schema: 2, cluster: 'c', producer, ...current, ...other, body })
  }
}

/** Builds the body of a record from a command's arguments, for each command that needs nothing else. */
const BODIES: Record<string, (args: readonly string[], producer: string) => RecordBody> = {
  generation(args) {
    const base = option(args, 'base')
    return {
      kind: 'generation',
      chainId: 1n,
      genesisHash: hashOf('0'),
      generation: 1,
      base: refNamed(base ?? '0'),
      baseHeader: new Uint8Array(),
      baseStateRoot: hashOf(base ?? '0'),
      settings: args.includes('rewind') ? { allowRewind: true } : {},
      ...(base && { startBlock: { chainConfig: '{}', hashesBelow: new Uint8Array(), ...finalityIn(args) } }),
    }
  },
  rebase(args) {
    const after = option(args, 'after') ?? ''
    const base = option(args, 'base') ?? ''
    return {
      kind: 'rebase',
      after: refNamed(after),
      base: refNamed(base),
      baseHeader: new Uint8Array(),
      startBlock: { chainConfig: '{}', hashesBelow: new Uint8Array(), ...finalityIn(args) },
    }
  },
  frame: frameOf,
  head(args) {
    const claims = option(args, 'claims')
      ?.split(',')
      .map((name) => refNamed(name).hash)
    return {
      kind: 'headEvent',
      ...(claims && { claims }),
      head: refNamed(args[0] ?? ''),
      ...finalityIn(args),
    }
  },
  heartbeat: heartbeatOf,
  lease: ([id = '', ...args]) => ({
    kind: 'maintenanceLease',
    lease: BigInt(id),
    client: option(args, 'client') ?? 'c',
    reason: 'compaction',
    others: 1,
    alarmAfterMs: 60_000,
    override: false,
  }),
  release: ([id = '']) => ({ kind: 'maintenanceRelease', lease: BigInt(id) }),
}

function finalityIn(args: readonly string[]): { safe?: BlockRef; finalized?: BlockRef } {
  const safe = option(args, 'safe')
  const finalized = option(args, 'finalized')
  return {
    ...(safe !== undefined && { safe: refNamed(safe) }),
    ...(finalized !== undefined && { finalized: refNamed(finalized) }),
  }
}

function frameOf(args: readonly string[], producer: string): FramePart {
  const [block = '', parent = '', ...more] = args
  const [index = 1, count = 1] = (more.find((word) => word.includes('/')) ?? '1/1').split('/').map(Number)
  const delta = option(more, 'delta') ?? 'd'
  return {
    kind: 'framePart',
    block: refNamed(block),
    parent: hashOf(parent),
    frameDigest: hashOf(`${block}${producer}${delta}`),
    deltaHash: hashOf(delta),
    level: (option(more, 'level') ?? 'receipts') as Level,
    index: index - 1,
    count,
    bytes: new Uint8Array(),
  }
}

function heartbeatOf(args: readonly string[]): RecordBody {
  const client = { id: option(args, 'client') ?? 'c', version: 'v' }
  return {
    kind: 'heartbeat',
    phase: (args[0] ?? 'serving') as Phase,
    head: refNamed(option(args, 'head') ?? '0'),
    client,
    ...(args.includes('claims') && { usesClaims: true }),
    ...(args.includes('healing') && { healing: true }),
  }
}

/** Returns the value of the argument `name=VALUE`, or undefined if there is none. */
export function option(args: readonly string[], name: string): string | undefined {
  return args.find((word) => word.startsWith(`${name}=`))?.slice(name.length + 1)
}

/** Encodes a name as a hash. `nameOf` decodes it. */
export function hashOf(name: string): BlockHash {
  return toHex(utf8(name)).padEnd(66, '0') as BlockHash
}

/** Returns the block with a name such as `5b`. */
export function refNamed(name: string): BlockRef {
  return { number: Number.parseInt(name, 10), hash: hashOf(name) }
}

export function nameOf({ hash }: { readonly hash: BlockHash }): string {
  return fromUtf8(fromHex(hash)).replaceAll('\0', '')
}

/**
 * Runs commands through a fork choice machine, and returns a transcript of the effects that it outputs. Each
 * effect's line begins with its command.
 */
export function runHistory(commands: readonly string[], machine: FeedMachine = createFeedMachine()): string {
  const history = new History()
  const output: string[] = []
  for (const command of commands) {
    for (const record of history.command(command)) {
      try {
        const effects = machine.step(history.records.indexOf(record), record)
        for (const effect of effects)
          if (effect.kind !== 'partKept' && !command.startsWith('chain'))
            output.push(`${command}: ${print(effect)}`)
      } catch (error) {
        if (!(error instanceof Fault)) throw error
        output.push(`${command}: REJECTED ${error.code}`)
      }
    }
  }

  const heads = machine.heads()
  if (heads !== undefined) {
    const head = nameOf(heads.head)
    const safe = nameOf(heads.safe)
    const finalized = nameOf(heads.finalized)
    const leader = machine.leader() ?? 'none'
    const floor = heads.floor.hash === heads.finalized.hash ? '' : ` floor ${nameOf(heads.floor)}`
    output.push(`now head ${head} safe ${safe} finalized ${finalized}${floor} leader ${leader}`)
  }

  const mismatch = machine.mismatch()
  if (mismatch !== undefined) output.push(describeMismatch(mismatch))
  return output.join('\n')
}

function print(effect: FeedEffect): string {
  switch (effect.kind) {
    case 'adopted':
      return `adopted ${effect.cluster}`
    case 'partKept':
      return `part kept of ${effect.producer}`
    case 'partsDropped':
      return `parts dropped of ${effect.producer}`
    case 'frameComplete':
      return `complete ${nameOf(effect.frame.block)} by ${effect.frame.producer}`
    case 'headMoved': {
      const { from, to, by, undo, apply } = effect
      return `head ${nameOf(from)} → ${nameOf(to)} by ${by}  undo ${names(undo)}  apply ${names(apply)}`
    }
    case 'finalityMoved':
      return `safe ${nameOf(effect.safe)} finalized ${nameOf(effect.finalized)}`
    case 'sideDropped':
      return `side dropped ${names(effect.blocks)}`
    case 'rebased':
      return `rebased to ${nameOf(effect.rebase.base)}`
    case 'alarm':
      return `ALARM ${effect.alarm.code} ${effect.alarm.producer}`
  }
}

function names(blocks: readonly BlockRef[]): string {
  const all = blocks.map(nameOf)
  if (all.length === 0) return '–'
  return all.length <= 8 ? all.join(' ') : `${all[0]} … ${all.at(-1)}`
}
