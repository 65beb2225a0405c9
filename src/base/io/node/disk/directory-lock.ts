/**
 * Lock files that give one process exclusive use of a directory.
 *
 * The lock file names the process that holds it. A lock is stale, and is taken over, if its PID no longer
 * exists or belongs to a process that started later, or if the machine has rebooted. A PID from another
 * container is meaningless here, so each holder also listens on a Unix socket next to the lock, and the
 * kernel accepts connections for as long as the holder lives. Within its own process, a lock is also stale once
 * the thread that took it has ended, because a thread that crashes releases nothing.
 */
import { existsSync, linkSync, readFileSync, readlinkSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { Fault } from '#base/lib/fault.ts'
import type { FaultCode } from '#base/lib/fault-codes.ts'
import { isSocketAlive, openLivenessSocket } from './liveness-socket.ts'

const ATTEMPTS_MAX = 5
const ownPidNamespace = readProcLink('/proc/self/ns/pid')
/** Such as `1200/task/1207`. */
const ownThread = readProcLink('/proc/thread-self')
const ownBoot = readLock('/proc/sys/kernel/random/boot_id')?.trim()

/** The content of a lock file, which identifies the process that holds the lock. */
export interface Holder {
  readonly pid: number
  /** The process start time in kernel ticks. Empty if the system does not report it. */
  readonly started: string
  /** The kernel's boot id. After a reboot, another process may have the same PID and start time. */
  readonly boot?: string | undefined
  /** The holder's PID namespace. Undefined on systems other than Linux. */
  readonly pids?: string | undefined
  /** The name of the holder's liveness socket. Undefined if the volume does not support sockets. */
  readonly socket?: string | undefined
  /** The folder in /proc of the thread that took the lock. Undefined on systems other than Linux. */
  readonly thread?: string | undefined
}

/** Describes the error to throw if the directory is already locked. */
export interface LockConflict {
  readonly code: Extract<FaultCode, `${string}/locked`>
  /** What the directory contains, for the message: a store, a feed, a dev cluster. */
  readonly what: string
}

/** The lock is held by a live process, or by a process in another container that cannot be probed. */
export class LockHeldError extends Error {
  readonly pid: number | undefined
  readonly where: 'here' | 'another container' | 'another container, without a socket'

  constructor(path: string, holder: Holder | undefined) {
    super(`${path} is held by process ${holder?.pid ?? 'unknown'}`)
    this.pid = holder?.pid
    this.where = locateHolder(holder)
  }
}

/** Returns where a lock's holder runs, relative to this process. An unknown holder counts as local. */
function locateHolder(holder: Holder | undefined): LockHeldError['where'] {
  if (holder === undefined || isInOwnPidNamespace(holder)) return 'here'
  if (holder.socket === undefined) return 'another container, without a socket'
  return 'another container'
}

/**
 * Locks a data directory for this process.
 *
 * @returns a function that releases the lock
 * @throws Fault store/locked, control/locked, feed/locked or dev/locked if another process holds the lock, and disk/full
 */
export function lockDirectory(directory: string, { code, what }: LockConflict): () => void {
  const path = join(directory, 'writer.lock')
  try {
    return lockFile(path)
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOSPC')
      throw new Fault('disk/full', `no space to create ${path}: free a few kilobytes`, { path }, { cause })
    if (!(cause instanceof LockHeldError)) throw cause

    const { pid = 'unknown', where } = cause
    const remedy = {
      here: `stop it, or use a different directory. If this is a copy of its directory, remove ${path}`,
      'another container': 'stop that container first, or use a different directory',
      'another container, without a socket': `this volume does not support sockets, so the process cannot be probed. Make sure that its container has stopped, then remove ${path}`,
    }[where]
    const holderName = where === 'here' ? `pid ${pid}` : `pid ${pid} of another container`
    const message = `another process (${holderName}) has locked the ${what} in ${directory}: ${remedy}`
    throw new Fault(code, message, { directory, pid: cause.pid })
  }
}

/** Returns the PID of the lock's holder, if it is running in this PID namespace and can be signalled. */
export function lockHolderPid(path: string): number | undefined {
  const holder = readHolder(path)
  return holder !== undefined && isRunningHere(holder) ? holder.pid : undefined
}

/** Identifies this process in a way that no later process with its PID shares. */
export function ownHolder(): Holder {
  const started = startTimeOf('self') ?? ''
  return { pid: process.pid, started, boot: ownBoot, pids: ownPidNamespace, thread: ownThread }
}

/** Checks whether a process is still running, and in this PID namespace. */
export function isRunningHere(holder: Holder): boolean {
  return isInOwnPidNamespace(holder) && isRunning(holder)
}

/**
 * Acquires the lock file at `path`, taking over a stale lock.
 *
 * @returns a function that releases the lock
 * @throws LockHeldError
 */
export function lockFile(path: string): () => void {
  const own = `${path}.${process.pid}.${process.hrtime.bigint()}`
  const folder = dirname(path)

  // Listen before the lock becomes visible, so that a live holder's lock never lacks its socket.
  const socket = `${basename(own)}.socket`
  const closeSocket = ownPidNamespace === undefined ? undefined : openLivenessSocket(folder, socket)

  // Write the lock's content to a file of this process, and then link that file to `path`.
  const holder: Holder = { ...ownHolder(), socket: closeSocket && socket }
  try {
    writeFileSync(own, JSON.stringify(holder))
    takeLock(path, own)
  } catch (cause) {
    closeSocket?.()
    throw cause
  } finally {
    rmSync(own, { force: true })
  }

  return () => {
    // Remove the lock first. A lock without its socket could be taken over, and this call would then remove
    // the new holder's lock.
    rmSync(path, { force: true })
    closeSocket?.()
  }
}

/**
 * Makes the file `own` the lock at `path`, or throws LockHeldError.
 *
 * Only one process may take over from a dead holder, or two that start together would remove each other's
 * lock. So a process first takes a second lock, named after the dead holder, and renames it over the old one.
 * If the process dies in between, the second lock is taken over in the same way.
 */
function takeLock(path: string, own: string): void {
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    if (tryLink(own, path)) return

    const text = readLock(path)
    if (text === undefined) continue // released meanwhile
    const holder = parseHolder(text)
    if (holder !== undefined && isAlive(holder, path)) throw new LockHeldError(path, holder)

    // The lock is stale or corrupt. Compete for the right to replace it.
    const next = `${path}.after-${holder?.pid ?? 0}-${holder?.started ?? ''}`
    takeLock(next, own)
    if (readLock(path) !== text) {
      rmSync(next) // another process took over first
      continue
    }

    renameSync(next, path)
    if (holder?.socket !== undefined) rmSync(join(dirname(path), basename(holder.socket)), { force: true })
    return
  }

  throw new LockHeldError(path, readHolder(path))
}

/**
 * Links `own` to `path`, and returns false if `path` exists. Creating a hard link is atomic, unlike creating
 * a file and then writing it.
 */
function tryLink(own: string, path: string): boolean {
  try {
    linkSync(own, path)
    return true
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'EEXIST') return false
    throw cause
  }
}

function readHolder(path: string): Holder | undefined {
  return parseHolder(readLock(path) ?? '')
}

/** Returns the content of the lock file, or undefined if it does not exist. */
function readLock(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw cause
  }
}

/** Parses a lock file. Returns undefined if it is corrupt: a power loss may leave it empty. */
function parseHolder(text: string): Holder | undefined {
  try {
    const { pid, started, boot, pids, socket, thread } = (JSON.parse(text) ?? {}) as Partial<Holder>
    const isValid = typeof pid === 'number' && pid > 0 && typeof started === 'string'
    return isValid ? { pid, started, boot, pids, socket, thread } : undefined
  } catch (cause) {
    if (cause instanceof SyntaxError) return undefined
    throw cause
  }
}

/**
 * Checks whether the holder is still running. A holder in this PID namespace is looked up by its PID. One in
 * another container is alive if its socket accepts a connection. If it has no socket, it cannot be checked,
 * and counts as alive.
 *
 * @param path the lock file; the holder's socket is in the same directory
 */
function isAlive(holder: Holder, path: string): boolean {
  if (isInOwnPidNamespace(holder)) return isRunning(holder)
  return holder.socket === undefined || isSocketAlive(dirname(path), basename(holder.socket))
}

function isInOwnPidNamespace({ pids }: Holder): boolean {
  return pids === undefined || ownPidNamespace === undefined || pids === ownPidNamespace
}

/** Returns whether a holder in this PID namespace is still running. */
function isRunning(holder: Holder): boolean {
  if (holder.boot && ownBoot && holder.boot !== ownBoot) return false

  const isOfThisProcess = holder.pid === process.pid && holder.thread !== undefined
  if (isOfThisProcess && !existsSync(`/proc/${holder.thread}`)) return false

  // Signal 0 only checks that the PID exists. EPERM means that it belongs to another user.
  try {
    process.kill(holder.pid, 0)
  } catch (cause) {
    if ((cause as NodeJS.ErrnoException).code !== 'EPERM') return false
  }

  // Compare the start times, if both are known, because the PID may have been reused.
  return holder.started === '' || holder.started === (startTimeOf(holder.pid) ?? holder.started)
}

function readProcLink(path: string): string | undefined {
  try {
    return readlinkSync(path)
  } catch {
    return undefined // not Linux
  }
}

/**
 * Returns a process's start time: field 22 of /proc/PID/stat, counted from after the name, which may contain
 * spaces.
 */
function startTimeOf(pid: number | 'self'): string | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
    return stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]
  } catch {
    return undefined
  }
}
