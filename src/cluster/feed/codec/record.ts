/**
 * Encodes and decodes feed records (proto/drover/feed/v1). Each record names its kind and its schema, which
 * is the version of its encoding.
 *
 * Readers accept every schema up to the newest that they support. They reject a newer schema or an unknown
 * kind, because a reader that skipped such a record would diverge from the rest of its cluster.
 */
import type { BlockHash } from '#ethereum/chain/block/block-ref.ts'
import { LEVELS } from '#ethereum/chain/block/frame.ts'
import { ANNOUNCED_FORKS_MAX } from '#ethereum/chain/fork/announced-forks.ts'
import {
  type ChainPoint,
  DIFFERENCES_MAX,
  DOUBTED_FORKS_MAX,
  type RulesRecord,
} from '#ethereum/chain/fork/trust.ts'
import { bigintFrom, bigintTo, fromHex, trimZeros } from '#base/lib/bytes.ts'
import { Fault, messageOf } from '#base/lib/fault.ts'
import {
  type Heartbeat,
  type FeedRecord,
  type FramePart,
  type Generation,
  type HeadEvent,
  type StartBlock,
  PHASES,
  type Rebase,
  type RecordBody,
} from '#cluster/feed/records/records.ts'
import {
  digest,
  fixed,
  hash,
  level,
  malformed,
  enumName,
  number,
  enumValue,
  ref,
  refFields,
} from './convert.ts'
import {
  type HeadEvent as HeadEventMessage,
  type ChainPoint as PointMessage,
  type RulesRecord as RulesMessage,
  type ScheduledFork as ForkMessage,
  type Rebase as RebaseMessage,
  type Record as RecordMessage,
  RecordSchema,
  type StartBlock as StartBlockMessage,
} from './gen/drover/feed/v1/feed_pb.js'
import { create, fromBinary, toBinary } from './protobuf.ts'
import { rangeText, RECORD_VERSIONS_READ } from '#cluster/net/versions.ts'
import { FORK_KEY, type ScheduledFork } from '#ethereum/chain/fork/rules.ts'
import { CLIENT_SETTINGS } from '#ethereum/chain/client-settings.ts'
import { traceFormatField } from '#ethereum/chain/trace-format.ts'

/**
 * The kinds of record that this release knows. On the wire, a record's kind is the name of its body field.
 */
const KINDS: readonly string[] = RecordSchema.oneofs.flatMap(({ fields }) =>
  fields.map(({ localName }) => localName),
)

/**
 * Maximum number of parts (records) into which one frame may be split. 4,096 parts of 900 KB are 3.7 GB,
 * enough for a frame whose transactions, receipts and delta each reach their limit of 1 GiB.
 */
const PARTS_MAX = 4_096
/** Maximum number of ancestor hashes with a start block, which is as far back as BLOCKHASH reads. */
const HASHES_BELOW_MAX = 256
/**
 * Number of the protobuf field of `ClusterSettings` that held the master quorum, a feature that has been
 * removed. Release 0.2.0 writes 1 in it to mean that there is no quorum, and a feed with any other value is
 * rejected.
 */
const QUORUM_FIELD = 1

type BodyMessage = RecordMessage['body']
/** The message of one kind of body. */
type BodyValue<Kind extends BodyMessage['case']> = Extract<BodyMessage, { case: Kind }>['value']

/** Encodes a feed record as a protobuf `Record` message (docs/internals/feed.md §1). */
export function encodeRecord(record: FeedRecord): Uint8Array {
  const { body, epoch, sequence, writtenAtMs = 0, ...envelope } = record
  const encoded = encodeBody(body)
  return toBinary(
    RecordSchema,
    create(RecordSchema, {
      kind: encoded.case,
      ...envelope,
      epoch: BigInt(epoch),
      sequence: BigInt(sequence),
      writtenAtMs: BigInt(writtenAtMs),
      body: encoded as never,
    }),
  )
}

/**
 * Decodes and validates a feed record.
 *
 * @throws Fault codec/newer-schema or codec/unknown-kind if this release is too old to read it;
 *   codec/old-schema, codec/malformed
 */
export function decodeRecord(bytes: Uint8Array): FeedRecord {
  const message = parse(bytes)
  const { schema } = message

  if (schema < RECORD_VERSIONS_READ.from) {
    throw new Fault(
      'codec/old-schema',
      `a record has schema ${schema}, from a development build that this release cannot follow: start the cluster on a new feed, with empty data directories`,
      { schema },
    )
  }
  if (schema > RECORD_VERSIONS_READ.to) {
    throw new Fault(
      'codec/newer-schema',
      `a record has schema ${schema}, but this release reads ${rangeText(RECORD_VERSIONS_READ)}: upgrade this process`,
      { schema },
    )
  }

  return {
    schema,
    cluster: message.cluster,
    producer: message.producer,
    epoch: number(message.epoch, 'epoch'),
    incarnation: message.incarnation,
    sequence: number(message.sequence, 'sequence'),
    ...(message.writtenAtMs > 0n && { writtenAtMs: Number(message.writtenAtMs) }),
    body: decodeBody(message),
  }
}

function parse(bytes: Uint8Array): RecordMessage {
  try {
    return fromBinary(RecordSchema, bytes)
  } catch (cause) {
    throw new Fault('codec/malformed', `malformed feed record: ${messageOf(cause)}`, {}, { cause })
  }
}

function encodeBody(body: RecordBody): { case: NonNullable<BodyMessage['case']>; value: object } {
  switch (body.kind) {
    case 'generation':
      return { case: 'generation', value: encodeGeneration(body) }
    case 'framePart':
      return { case: 'framePart', value: encodePart(body) }
    case 'headEvent':
      return { case: 'headEvent', value: encodeHeadEvent(body) }
    case 'heartbeat':
      return { case: 'heartbeat', value: encodeHeartbeat(body) }
    case 'maintenanceLease': {
      const { lease, client, reason, others, alarmAfterMs, override } = body
      const value = {
        lease,
        clientId: client,
        reason,
        minOtherClients: others,
        alarmAfterMs: BigInt(alarmAfterMs),
        override,
      }
      return { case: 'maintenanceLease', value }
    }
    case 'maintenanceRelease':
      return { case: 'maintenanceRelease', value: { lease: body.lease } }
    case 'schemaRaise':
      return { case: 'schemaRaise', value: {} }
    case 'rebase':
      return { case: 'rebase', value: encodeRebase(body) }
  }
}

/** Decodes a record's body, after checking that this release knows its kind and that the body is of that kind. */
function decodeBody({ kind, body }: RecordMessage): RecordBody {
  // A `fence` is a kind of record that only earlier releases wrote, so an upgrade would not help.
  if (kind === 'fence') throw removedFeature('a fence')
  if (!KINDS.includes(kind)) {
    throw new Fault(
      'codec/unknown-kind',
      `a record has the kind "${kind}", which this release does not support: upgrade this process`,
      { kind },
    )
  }
  if (body.case !== kind) throw malformed(`its kind is ${kind}, but its body is ${body.case ?? 'missing'}`)

  return decodeKnown(body)
}

/** Returns the error for a feed that uses a feature of an earlier release, which has since been removed. */
function removedFeature(what: string): Fault {
  return new Fault(
    'codec/old-schema',
    `the feed has ${what}, which this release no longer supports: start a new generation on a new feed`,
  )
}

function decodeKnown(body: BodyMessage): RecordBody {
  switch (body.case) {
    case 'generation':
      return decodeGeneration(body.value)
    case 'framePart':
      return decodePart(body.value)
    case 'headEvent':
      return decodeHeadEvent(body.value)
    case 'heartbeat':
      return decodeHeartbeat(body.value)
    case 'maintenanceLease': {
      const { lease, clientId, reason, minOtherClients: others, alarmAfterMs, override } = body.value
      return {
        kind: 'maintenanceLease',
        lease,
        client: clientId,
        reason,
        others,
        override,
        alarmAfterMs: number(alarmAfterMs, 'alarm timeout'),
      }
    }
    case 'maintenanceRelease':
      return { kind: 'maintenanceRelease', lease: body.value.lease }
    case 'schemaRaise':
      return { kind: 'schemaRaise' }
    case 'rebase':
      return decodeRebase(body.value)
    default:
      throw malformed('it has no body')
  }
}

function encodeGeneration(body: Generation): object {
  return {
    chainId: trimZeros(bigintTo(body.chainId, 32)),
    genesisHash: fromHex(body.genesisHash),
    generation: body.generation,
    networkId: body.networkId ?? 0n,
    base: refFields(body.base),
    baseHeader: body.baseHeader,
    baseStateRoot: fromHex(body.baseStateRoot),
    settings: {
      allowRewind: body.settings.allowRewind === true,
      traceFormat: body.settings.traceFormat ?? '',
    },
    ...(body.startBlock && { startBlock: encodeStartBlock(body.startBlock) }),
  }
}

function decodeGeneration(value: BodyValue<'generation'>): Generation {
  const hasQuorum = value.settings?.$unknown?.some(({ no, data }) => no === QUORUM_FIELD && data[0] !== 1)
  if (hasQuorum) throw removedFeature('a master quorum')

  return {
    kind: 'generation',
    chainId: bigintFrom(value.chainId),
    genesisHash: hash(value.genesisHash, 'genesis hash'),
    generation: value.generation,
    ...(value.networkId !== 0n && { networkId: value.networkId }),
    base: ref(value.base, 'base'),
    baseHeader: value.baseHeader,
    baseStateRoot: digest(value.baseStateRoot, 'base state root'),
    settings: {
      ...(value.settings?.allowRewind && { allowRewind: true }),
      ...traceFormatField(value.settings?.traceFormat),
    },
    ...(value.startBlock && { startBlock: decodeStartBlock(value.startBlock) }),
  }
}

function encodeStartBlock(startBlock: StartBlock): object {
  return {
    chainConfig: startBlock.chainConfig,
    ancestorHashes: startBlock.hashesBelow,
    ...finalityFields(startBlock),
  }
}

function decodeStartBlock({
  chainConfig,
  ancestorHashes: hashesBelow,
  ...finality
}: StartBlockMessage): StartBlock {
  if (hashesBelow.length % 32 !== 0 || hashesBelow.length > 32 * HASHES_BELOW_MAX)
    throw malformed(`the hashes below the base are ${hashesBelow.length} bytes`)
  return { chainConfig, hashesBelow, ...decodeFinality(finality) }
}

function encodeRebase({ after, base, baseHeader, startBlock }: Rebase): object {
  return {
    previousHead: refFields(after),
    base: refFields(base),
    baseHeader,
    startBlock: encodeStartBlock(startBlock),
  }
}

function decodeRebase({ previousHead, base, baseHeader, startBlock }: RebaseMessage): Rebase {
  if (startBlock === undefined) throw malformed('rebase has no start block data')
  return {
    kind: 'rebase',
    after: ref(previousHead, 'head before the gap'),
    base: ref(base, 'base'),
    baseHeader,
    startBlock: decodeStartBlock(startBlock),
  }
}

function encodePart(body: FramePart): object {
  return {
    block: refFields(body.block),
    parent: fromHex(body.parent),
    frameDigest: fromHex(body.frameDigest),
    deltaHash: fromHex(body.deltaHash),
    level: enumValue(LEVELS, body.level),
    index: body.index,
    count: body.count,
    data: body.bytes,
    contradicts: body.contradicts && {
      ...body.contradicts,
      level: enumValue(LEVELS, body.contradicts.level),
    },
  }
}

function decodePart(value: BodyValue<'framePart'>): FramePart {
  const { index, count, contradicts } = value
  if (count < 1 || count > PARTS_MAX || index >= count) throw malformed(`part ${index} of ${count}`)

  return {
    kind: 'framePart',
    block: ref(value.block, 'block'),
    parent: hash(value.parent, 'parent'),
    frameDigest: digest(fixed(value.frameDigest, 32, 'frame digest'), 'frame digest'),
    deltaHash: digest(value.deltaHash, 'delta hash'),
    level: level(value.level),
    index,
    count,
    bytes: value.data,
    ...(contradicts && { contradicts: { producer: contradicts.producer, level: level(contradicts.level) } }),
  }
}

function encodeHeadEvent(body: HeadEvent): object {
  return {
    head: refFields(body.head),
    ...finalityFields(body),
    receivedAtMs: BigInt(body.receivedAtMs ?? 0),
    previousHead: fromHex(body.previousHead ?? '0x'),
    claims: (body.claims ?? []).map((claim) => fromHex(claim)),
    ...encodeOptional(body, ['suggestedTip']),
  }
}

function decodeHeadEvent(value: BodyValue<'headEvent'>): HeadEvent {
  return {
    kind: 'headEvent',
    head: ref(value.head, 'head'),
    ...decodeFinality(value),
    ...(value.receivedAtMs > 0n && { receivedAtMs: Number(value.receivedAtMs) }),
    ...(value.previousHead.length > 0 && {
      previousHead: digest(value.previousHead, 'previous head') as BlockHash,
    }),
    ...decodeOptional(value, ['suggestedTip']),
    ...(value.claims.length > 0 && { claims: value.claims.map((claim) => hash(claim, 'a claim')) }),
  }
}

/** Encodes the safe and finalized heads. A node without finality reports neither. */
function finalityFields({ safe, finalized }: Pick<HeadEvent, 'safe' | 'finalized'>): object {
  return { ...(safe && { safe: refFields(safe) }), ...(finalized && { finalized: refFields(finalized) }) }
}

function decodeFinality({ safe, finalized }: Pick<HeadEventMessage, 'safe' | 'finalized'>) {
  return {
    ...(safe && { safe: ref(safe, 'safe') }),
    ...(finalized && { finalized: ref(finalized, 'finalized') }),
  }
}

/** Encodes the named properties of `from` as `optional uint64` fields, and omits any that is undefined. */
function encodeOptional<Name extends string>(
  from: Partial<Record<Name, number>>,
  names: readonly Name[],
): object {
  const fields: Partial<Record<Name, bigint>> = {}
  for (const name of names) {
    const value = from[name]
    if (value !== undefined) fields[name] = BigInt(value)
  }
  return fields
}

/** Decodes the named `optional uint64` fields of `from`, and omits any that is not set. */
function decodeOptional<Name extends string>(
  from: Partial<Record<Name, bigint | undefined>>,
  names: readonly Name[],
): Partial<Record<Name, number>> {
  const values: Partial<Record<Name, number>> = {}
  for (const name of names) {
    const field = from[name]
    if (field !== undefined) values[name] = number(field, name)
  }
  return values
}

function encodeHeartbeat(body: Heartbeat): object {
  return {
    phase: enumValue(PHASES, body.phase),
    head: refFields(body.head),
    clientId: body.client.id,
    clientVersion: body.client.version,
    clientEnode: body.client.enode ?? '',
    ...(body.startBlockNumber !== undefined && { startBlockNumber: BigInt(body.startBlockNumber) }),
    ...(body.readTo !== undefined && { readPosition: BigInt(body.readTo) }),
    ...encodeOptional(body, ['suggestedTip', 'stoppedAt']),
    ...(body.settings && { settings: encodeOptional(body.settings, CLIENT_SETTINGS) }),
    traceFormat: body.traceFormat ?? '',
    ...(body.rules && { rules: encodeRules(body.rules) }),
    usesClaims: body.usesClaims === true,
    healing: body.healing === true,
    forks: (body.forks ?? []).map(encodeFork),
  }
}

function decodeHeartbeat(value: BodyValue<'heartbeat'>): Heartbeat {
  return {
    kind: 'heartbeat',
    phase: enumName(PHASES, value.phase, 'phase'),
    head: ref(value.head, 'head'),
    client: {
      id: value.clientId,
      version: value.clientVersion,
      ...(value.clientEnode !== '' && { enode: value.clientEnode }),
    },
    ...(value.forks.length > 0 && { forks: value.forks.slice(-ANNOUNCED_FORKS_MAX).map(decodeFork) }),
    ...(value.startBlockNumber !== undefined && {
      startBlockNumber: number(value.startBlockNumber, 'start block'),
    }),
    ...(value.readPosition !== undefined && { readTo: number(value.readPosition, 'read position') }),
    ...decodeOptional(value, ['suggestedTip', 'stoppedAt']),
    ...(value.settings && { settings: decodeOptional(value.settings, CLIENT_SETTINGS) }),
    ...traceFormatField(value.traceFormat),
    ...(value.rules && { rules: decodeRules(value.rules) }),
    ...(value.usesClaims && { usesClaims: true }),
    ...(value.healing && { healing: true }),
  }
}

/**
 * Encodes what a master has learned about its rule set by executing blocks: the newest block that it has
 * proven, a block that has failed, and the unknown forks that make it doubt the rules.
 */
function encodeRules(record: RulesRecord): object {
  const { proven, failed, doubted, matched, isUntrusted, suspect, differences = [] } = record
  const point = (block: ChainPoint) => encodeOptional(block, ['number', 'timestamp'])
  return {
    ...(proven && { proven: point(proven), provenRules: proven.rules }),
    ...(failed && { failed: point(failed), failedRules: failed.rules }),
    ...(failed?.trustedAt !== undefined && { failedTrustedAt: BigInt(failed.trustedAt) }),
    doubted: doubted.map(({ key, at }) => ({ key, activation: BigInt(at) })),
    matched: BigInt(matched),
    untrusted: isUntrusted === true,
    ...(suspect && { suspect: { block: point(suspect), hash: fromHex(suspect.hash), rules: suspect.rules } }),
    differences: differences.map((difference) => ({ ...point(difference), reason: difference.reason })),
  }
}

function decodeRules(message: RulesMessage): RulesRecord {
  const { proven, failed, failedRules: rules, failedTrustedAt, doubted, suspect, differences } = message
  if (differences.length > DIFFERENCES_MAX) throw malformed('heartbeat contains too many differences')
  if (doubted.length > DOUBTED_FORKS_MAX) throw malformed('heartbeat contains too many unknown forks')

  const point = (block: Pick<PointMessage, 'number' | 'timestamp'>): ChainPoint => ({
    number: number(block.number, 'number'),
    timestamp: number(block.timestamp, 'timestamp'),
  })
  // `trustedAt` is the value of the option `--trust-rules-at` that the failed block has withdrawn.
  const withdrawn = decodeOptional({ trustedAt: failedTrustedAt }, ['trustedAt'])

  return {
    ...(proven && { proven: { ...point(proven), rules: message.provenRules } }),
    ...(failed && { failed: { ...point(failed), rules, ...withdrawn } }),
    doubted: doubted.map(decodeFork),
    matched: number(message.matched, 'matched'),
    ...(message.untrusted && { isUntrusted: true }),
    ...(suspect?.block && {
      suspect: { ...point(suspect.block), hash: hash(suspect.hash, 'a suspect block'), rules: suspect.rules },
    }),
    ...(differences.length > 0 && {
      differences: differences.map((difference) => ({ reason: difference.reason, ...point(difference) })),
    }),
  }
}

function encodeFork({ key, at, blob, value = '', isTrusted }: ScheduledFork): object {
  return {
    key,
    activation: BigInt(at),
    value,
    ...(isTrusted !== undefined && { trusted: isTrusted }),
    ...(blob && {
      blobTarget: blob.target,
      blobMax: blob.max,
      blobBaseFeeUpdateFraction: blob.baseFeeUpdateFraction,
    }),
  }
}

function decodeFork({ key, activation: at, value, trusted, ...blob }: ForkMessage): ScheduledFork {
  if (!FORK_KEY.test(key)) throw malformed('heartbeat contains an invalid fork')

  const { blobTarget: target, blobMax: max, blobBaseFeeUpdateFraction: baseFeeUpdateFraction } = blob
  return {
    key,
    at: Number(at),
    ...(max > 0 && { blob: { target, max, baseFeeUpdateFraction } }),
    ...(value !== '' && { value }),
    ...(trusted !== undefined && { isTrusted: trusted }),
  }
}
