/**
 * Tests that the storage for snapshots is writable, before a job has spent hours on what it would write
 * there.
 */
import type { Random } from '#base/io/random.ts'
import type { ObjectStore } from '#base/io/storage/object-store.ts'
import { toHex } from '#base/lib/bytes.ts'

/**
 * The folders in which the jobs that take and delete snapshots write. `trials` has the results of checks, and
 * the progress of an unfinished snapshot.
 */
const FOLDERS = ['locks', 'manifests', 'trials', 'chunks']

/** Writes and removes a small object in each folder. Readers ignore its name. @throws Fault snapshot/storage */
export async function probeWrites(objects: ObjectStore, random: Random): Promise<void> {
  for (const folder of FOLDERS) {
    const name = `${folder}/probe-${toHex(random.bytes(8)).slice(2)}`
    await objects.put(name, Uint8Array.of(0))
    await objects.remove(name)
  }
}
