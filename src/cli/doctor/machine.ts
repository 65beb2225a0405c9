/** Checks what the roles of this machine need from it: an address, their files, disk space, memory and descriptors. */
import { constants, existsSync, statSync } from 'node:fs'
import { totalmem } from 'node:os'
import { dirname } from 'node:path'
import type { ClusterFile, Machine } from '#service/cluster-file/cluster-file.ts'
import type { Process } from '#service/cluster-file/processes.ts'
import { checkContents, checkMachine, outputsOf } from '#service/cluster-file/inputs.ts'
import { isLoopback } from '#service/cluster-file/topology.ts'
import { environmentName } from '#service/options/parse.ts'
import { parseBytes } from '#base/lib/units.ts'
import { httpLimits } from '#base/io/node/http/limits.ts'
import { bytesToReach, freeDiskBytes, nearestExisting } from '#base/io/node/disk/free-space.ts'
import { floorOptions } from '#base/io/storage/disk-floor.ts'
import { estimateStore } from '#store/size-estimate.ts'
import { resolvesToLoopback } from '#base/io/node/net/own-address.ts'
import { openFilesMax } from '#base/io/node/process/usage.ts'
import { otherOwnerOf, whyUnwritable } from '#base/io/node/disk/permissions.ts'
import type { Finding } from '#master/profile/findings.ts'
import { filesOf, holdsPrivateKey } from '#service/runtime/credentials/kafka.ts'
import { checkDiskSpace, inGb } from './disk-space.ts'
import { attempt } from './report.ts'

const GB = 1e9
/**
 * The memory that each role needs with blocks of mainnet's size (docs/production/requirements.md#mainnet).
 */
const MEMORY_BYTES: Partial<Record<Process['role'], number>> = {
  replica: 2 * GB,
  master: GB,
  gateway: GB / 4,
}
/** With less free space than this, the check of a volume fails for any role. */
const DISK_BYTES_MIN = GB / 4
/**
 * The limit on open files at which an HTTP server can accept its default number of connections. The server
 * reserves a tenth of the limit for other uses.
 */
const OPEN_FILES_MIN = httpLimits.connectionsMax.value / 0.9
/** Matches the flags that name a file with a secret. */
const SECRET_FILES = /^(.*(secret|token)-file|.*-key|engine-jwt|keys)$/

/** A directory that a process of this machine writes to. */
interface Output {
  readonly owner: Process
  readonly path: string
  /** Why the directory is not writable, or undefined if it is. */
  readonly error: string | undefined
  /** The directory itself or, if it has yet to be created, its nearest ancestor that exists. */
  readonly existing: string
}

/** Returns the findings about this machine, apart from its ports. */
export async function checkMachineResources(machine: Machine, file: ClusterFile): Promise<Finding[]> {
  return [
    await describeMachine(machine),
    ...(await attempt('files', () => checkFiles(checkMachine({ file, machine })))),
    ...(await checkDisks(machine, file)),
    checkMemory(machine),
    checkOpenFiles(),
  ]
}

/** Returns the text of a process's option. An environment variable overrides the cluster file. */
export function textOf({ options }: Process, flag: string): string | undefined {
  return process.env[environmentName(flag)] ?? options[flag]?.text
}

/** Returns the finding that names this machine and its roles. */
async function describeMachine(machine: Machine): Promise<Finding> {
  const { name, address, processes } = machine
  const roles = processes.map(({ command }) => command).toReversed()

  const isLoopbackHere = !isLoopback(machine) && (await resolvesToLoopback(address))
  const note = isLoopbackHere
    ? `. Here ${address} resolves to a loopback address, which works only if the other machines resolve it to this one; drover doctor there checks that`
    : ''
  return { topic: 'machine', status: 'ok', text: `${name}, at ${address}, runs ${roles.join(', ')}${note}` }
}

/** Checks that the input files of this machine's processes are valid, and that other users cannot access the secrets. */
async function checkFiles(machine: Machine): Promise<Finding[]> {
  await checkContents(machine)

  const paths = machine.processes.flatMap((one) => [
    ...Object.keys(one.options).flatMap((flag) => (SECRET_FILES.test(flag) && textOf(one, flag)) || []),
    ...filesOf('kafka-ca', textOf(one, 'kafka-ca') ?? '').filter(holdsPrivateKey),
  ])
  const exposed = [...new Set(paths)].filter(
    (path) => existsSync(path) && statSync(path).mode & constants.S_IRWXO,
  )
  if (exposed.length === 0)
    return [{ topic: 'files', status: 'ok', text: 'all are readable, and the secrets are private' }]

  const text = `every user of this machine has access to ${exposed.join(', ')}`
  return [{ topic: 'files', status: 'limited', text, remedy: `chmod o= ${exposed.join(' ')}` }]
}

/** Returns one finding for each file system, and one for each reason why directories are not writable. */
async function checkDisks({ processes }: Machine, { chain }: ClusterFile): Promise<Finding[]> {
  const outputs = processes.flatMap((owner) =>
    outputsOf(owner).map(({ path, isOwn }): Output => {
      // Check the files inside too, unless other programs share the directory. Under root, also check the access of the
      // user who owns it.
      const error = whyUnwritable(path, isOwn ? { user: otherOwnerOf(path) } : { contents: 'none' })
      return { owner, path, error, existing: nearestExisting(path) }
    }),
  )

  const groups = Map.groupBy(outputs, (one) => one.error ?? statSync(one.existing).dev)
  const findings = [...groups.values()].map((group) => checkVolume(group, chain))
  return (await Promise.all(findings)).flat()
}

/**
 * Checks a group of directories that share a file system, or that are unwritable for the same reason. The
 * check fails if they are unwritable or the volume is almost full. Otherwise it compares the free space with
 * what a replica and a master in the group have yet to write.
 */
async function checkVolume(group: readonly Output[], chain: ClusterFile['chain']): Promise<Finding | []> {
  const topic = 'disk'
  const [first] = group
  if (first === undefined) return []

  const where = [...new Set(group.map(({ path }) => (group.length > 1 ? dirname(path) : path)))].join(', ')
  if (first.error !== undefined) {
    const remedy =
      'give it and its files to the user that runs Drover, and run drover doctor as that user; or change datadir'
    return { topic, status: 'failed', text: `cannot write to ${where}: ${first.error}`, remedy }
  }

  const free = freeDiskBytes(first.existing)
  const text = `${where} is writable, with ${inGb(free)} free`
  if (free < DISK_BYTES_MIN)
    return { topic, status: 'failed', text, remedy: 'free up space, or change datadir' }

  // Collect the --min-free-disk of each process. A volume that only gateways use needs no further check.
  const { flag, default: usual } = floorOptions.freeDiskBytesMin
  const floors = group
    .filter(({ owner }) => owner.role !== 'gateway')
    .map(({ owner }) => parseBytes(textOf(owner, flag) ?? usual) ?? 0)
  if (floors.length === 0) return { topic, status: 'ok', text }

  // Estimate how much a replica's copy of the state and a master's local store have yet to write. `bytes` is
  // the size of the state with its trie, and `stateBytes` without it. Both are 0 for a chain of unknown size,
  // whose copy therefore always counts as unfinished.
  const replica = group.find(({ owner }) => isReplicaWithFullState(owner))
  const master = group.find(({ owner }) => isMasterThatCopiesState(owner))
  const { bytes, stateBytes } = estimateStore(chain === '1' ? 'mainnet' : chain.toLowerCase())
  const copyBytes = replica && textOf(replica.owner, 'trie') === 'true' ? bytes : stateBytes
  const leftBytes = replica ? await bytesToReach(replica.path, copyBytes) : 0
  const isSizeUnknown = copyBytes === 0
  const copies = replica && (leftBytes > 0 || isSizeUnknown) ? 1 : 0

  return checkDiskSpace(
    { path: (replica ?? first).path, freeDiskBytesMin: Math.max(...floors), copies },
    leftBytes,
    master && (await bytesToReach(master.path, bytes)),
  )
}

function isReplicaWithFullState(owner: Process): boolean {
  return owner.role === 'replica' && (textOf(owner, 'state') ?? 'on-demand') !== 'on-demand'
}

/** Returns whether a process is a master that will copy the state into a local store, rather than start at genesis. */
function isMasterThatCopiesState(owner: Process): boolean {
  return owner.role === 'master' && textOf(owner, 'local-proving') !== 'off' && !textOf(owner, 'genesis')
}

function checkMemory({ processes }: Machine): Finding {
  const bytes = Math.min(process.constrainedMemory() || Infinity, totalmem())
  const needed = processes.reduce((sum, { role }) => sum + (MEMORY_BYTES[role] ?? 0), 0)
  const text = `${inGb(bytes)}; with blocks of mainnet's size, these roles need ${inGb(needed)} besides the node`

  if (bytes >= needed) return { topic: 'memory', status: 'ok', text }
  return { topic: 'memory', status: 'limited', text, remedy: 'add memory, or move a role to another machine' }
}

function checkOpenFiles(): Finding {
  const limit = openFilesMax()
  const text = `each process may open ${limit} files and connections`
  if (limit >= OPEN_FILES_MIN) return { topic: 'open files', status: 'ok', text }

  const remedy = 'ulimit -n 65536, or LimitNOFILE=65536 in the unit'
  return { topic: 'open files', status: 'limited', text, remedy }
}
