/**
 * A temporary LMDB store that lasts for one CLI command. Its directory is locked, and is removed before and
 * after use.
 */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { Fault, messageOf } from '#base/lib/fault.ts'
import { lockDirectory } from '#base/io/node/disk/directory-lock.ts'
import type { Scope } from '#base/lib/scope.ts'
import type { KeyValue } from '#base/io/storage/key-value.ts'
import { openLmdb } from './key-value.ts'
import { makeDirectory } from '#base/io/node/disk/make-directory.ts'

/**
 * Opens an empty scratch store under `path`, and removes the directory when `scope` closes. The caller may
 * put other files into the directory too.
 *
 * @param floorBytes the disk space that writes must leave free
 * @throws Fault store/*
 */
export function openScratch(path: string, scope: Pick<Scope, 'defer'>, floorBytes = 0): KeyValue {
  const lock = `${path}.lock`
  const remove = (): void => rmSync(path, { recursive: true, force: true })

  try {
    makeDirectory(lock)
  } catch (cause) {
    throw new Fault('store/not-writable', `cannot create ${path}: ${messageOf(cause)}`, { path }, { cause })
  }
  scope.defer(lockDirectory(lock, { code: 'store/locked', what: 'scratch store' }))

  // Remove what a killed command may have left.
  remove()
  const scratch = openLmdb({
    path: join(path, 'store'),
    mode: 'writer',
    durable: false,
    isDisposable: true,
    floorBytes,
  })
  scope.defer(() => scratch.close().finally(remove))
  return scratch
}
