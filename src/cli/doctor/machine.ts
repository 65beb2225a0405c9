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
import { checkDiskSpace, inGb } from './disk-space.ts'
import { attempt } from './report.ts'

const GB = 1e9
/** For blocks of mainnet's size (docs/production/requirements.md#mainnet). */
const MEMORY_BYTES: Partial<Record<Process['role'], number>> = {
  replica: 2 * GB,
  master: GB,
  gateway: GB / 4,
}
const DISK_BYTES_MIN = GB / 4
/** An HTTP server keeps a tenth of the limit for other uses. */
const OPEN_FILES_MIN = httpLimits.connectionsMax.value / 0.9
const SECRET_FILES = /^(.*(secret|token)-file|.*-key|engine-jwt)$/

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

/** Returns the text of a process's option, which a variable overrides. */
export function textOf({ options }: Process, flag: string): string | undefined {
  return process.env[environmentName(flag)] ?? options[flag]?.text
}

async function describeMachine(machine: Machine): Promise<Finding> {
  const { name, address, processes } = machine
  const roles = processes.map(({ command }) => command).toReversed()
  const isHidden = !isLoopback(machine) && (await resolvesToLoopback(address))
  const note = isHidden
    ? `. Here ${address} resolves to a loopback address, which works only if the other machines resolve it to this one; drover doctor there checks that`
    : ''
  return { topic: 'machine', status: 'ok', text: `${name}, at ${address}, runs ${roles.join(', ')}${note}` }
}

async function checkFiles(machine: Machine): Promise<Finding[]> {
  await checkContents(machine)
  const paths = machine.processes.flatMap((one) =>
    Object.keys(one.options).flatMap((flag) => (SECRET_FILES.test(flag) && textOf(one, flag)) || []),
  )
  const exposed = [...new Set(paths)].filter(
    (path) => existsSync(path) && statSync(path).mode & constants.S_IRWXO,
  )
  if (exposed.length === 0)
    return [{ topic: 'files', status: 'ok', text: 'all are readable, and the secrets are private' }]
  const text = `every user of this machine has access to ${exposed.join(', ')}`
  return [{ topic: 'files', status: 'limited', text, remedy: `chmod o= ${exposed.join(' ')}` }]
}

/** Returns one finding for each file system, and one for each place that is not writable. */
async function checkDisks({ processes }: Machine, { chain }: ClusterFile): Promise<Finding[]> {
  const topic = 'disk'
  const directories = processes.flatMap((owner) =>
    outputsOf(owner).map(({ path, isOwn }) => {
      const error = whyUnwritable(path, isOwn ? { user: otherOwnerOf(path) } : { contents: 'none' })
      return { owner, path, error, existing: nearestExisting(path) }
    }),
  )
  const groups = Map.groupBy(directories, (one) => one.error ?? statSync(one.existing).dev)
  const findings = [...groups.values()].map(async (group): Promise<Finding | []> => {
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
    const { flag, default: usual } = floorOptions.freeDiskBytesMin
    const floors = group.flatMap(({ owner }) =>
      owner.role === 'gateway' ? [] : (parseBytes(textOf(owner, flag) ?? usual) ?? 0),
    )
    if (floors.length === 0) return { topic, status: 'ok', text }
    const replica = group.find(
      ({ owner }) => owner.role === 'replica' && (textOf(owner, 'state') ?? 'on-demand') !== 'on-demand',
    )
    const { bytes, stateBytes } = estimateStore(chain === '1' ? 'mainnet' : chain.toLowerCase())
    const master = group.find(
      ({ owner }) =>
        owner.role === 'master' && textOf(owner, 'local-proving') !== 'off' && !textOf(owner, 'genesis'),
    )
    const copyBytes = replica && textOf(replica.owner, 'trie') === 'true' ? bytes : stateBytes
    const leftBytes = replica ? await bytesToReach(replica.path, copyBytes) : 0
    const copies = replica && (leftBytes > 0 || copyBytes === 0) ? 1 : 0
    return checkDiskSpace(
      { path: (replica ?? first).path, freeDiskBytesMin: Math.max(...floors), copies },
      leftBytes,
      master && (await bytesToReach(master.path, bytes)),
    )
  })
  return (await Promise.all(findings)).flat()
}

function checkMemory({ processes }: Machine): Finding {
  const bytes = Math.min(process.constrainedMemory() || Infinity, totalmem())
  const needed = processes.reduce((sum, { role }) => sum + (MEMORY_BYTES[role] ?? 0), 0)
  const text = `${inGb(bytes)}; with blocks of mainnet's size, these roles need ${inGb(needed)} besides the node`
  return bytes >= needed
    ? { topic: 'memory', status: 'ok', text }
    : { topic: 'memory', status: 'limited', text, remedy: 'add memory, or move a role to another machine' }
}

function checkOpenFiles(): Finding {
  const limit = openFilesMax()
  const text = `each process may open ${limit} files and connections`
  return limit >= OPEN_FILES_MIN
    ? { topic: 'open files', status: 'ok', text }
    : {
        topic: 'open files',
        status: 'limited',
        text,
        remedy: 'ulimit -n 65536, or LimitNOFILE=65536 in the unit',
      }
}
