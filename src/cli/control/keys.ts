/** `drover control get | set | delete | watch`: reads, writes and watches raw keys of the control store. */
import { parseDuration } from '#base/lib/units.ts'
import { runTask } from '#service/runtime/lifecycle/task.ts'
import { Fault } from '#base/lib/fault.ts'
import type { Control, Put, ReadConsistency } from '#cluster/control/control.ts'
import { clientCommand, printLines } from './client-command.ts'
import { controlOptionError } from '#service/options/roles/control.ts'

const READ_MODES = ['linearizable', 'lease', 'follower', 'any'] as const
const ifRevision = {
  flag: 'if-revision',
  type: 'integer',
  value: 'revision',
  help: 'Write only if the key is at this revision; 0 means that it must not exist',
} as const

export const getCommand = clientCommand({
  name: 'control get',
  description: 'Prints the value of a key, and fails if the key does not exist.',
  examples: ['drover control get colour --json', 'drover control get keys/ --prefix'],
  forms: ['KEY'],
  options: {
    isPrefix: {
      flag: 'prefix',
      type: 'switch',
      help: 'Print every key with this prefix, one JSON object per line',
    },
    json: { flag: 'json', type: 'switch', help: 'Print the key, value and revision as JSON' },
    read: {
      flag: 'read',
      type: 'text',
      default: 'linearizable',
      value: 'mode',
      help: 'Read consistency: linearizable, lease, follower, any, or a maximum staleness such as 500ms',
    },
  },
  async run(control, [key = ''], { isPrefix, json, read }) {
    if (isPrefix) return printJsonLines((await control.list(key, parseReadConsistency(read))).items)

    const item = await control.get(key, parseReadConsistency(read))
    if (item === undefined) throw new Fault('control/not-found', `key "${key}" not found`)
    printLines([json ? JSON.stringify(item) : item.value])
  },
})

export const setCommand = clientCommand({
  name: 'control set',
  description: 'Prints the new revision. Use --if-revision for compare-and-swap.',
  examples: ['drover control set colour blue --if-revision 0'],
  forms: ['KEY VALUE'],
  options: {
    ifRevision,
    ttlMs: { flag: 'ttl', type: 'duration', min: 1, help: 'Delete the key after this time' },
  },
  async run(control, [key = '', value = ''], values) {
    const lease = values.ttlMs === undefined ? undefined : await control.grant(values.ttlMs)
    await write(control, { key, value, lease: lease?.id }, values.ifRevision)
  },
})

export const deleteCommand = clientCommand({
  name: 'control delete',
  description: 'Prints the new revision. Use --if-revision for compare-and-swap.',
  examples: ['drover control delete colour'],
  forms: ['KEY'],
  options: { ifRevision },
  run: (control, [key = ''], values) => write(control, { key, value: null }, values.ifRevision),
})

export const watchCommand = clientCommand({
  name: 'control watch',
  description: 'Prints the current keys and then every change, one JSON object per line.',
  examples: ['drover control watch groups/'],
  forms: ['', 'PREFIX'],
  options: {
    after: {
      flag: 'after',
      type: 'integer',
      value: 'revision',
      help: 'Print only the changes after this revision',
    },
  },
  async run(control, [prefix = ''], { after }) {
    const { items, revision } =
      after === undefined ? await control.list(prefix) : { items: [], revision: after }
    printJsonLines(items)

    await runTask('watch', async (_scope, stop) => {
      for await (const changes of control.watch(prefix, revision, stop)) printJsonLines(changes)
    })
  },
})

/**
 * Writes or deletes a key, and prints the new revision.
 *
 * @param revision if set, the key is written only if it is at this revision
 * @throws Fault control/conflict
 */
async function write(control: Control, put: Put, revision: number | undefined): Promise<void> {
  const written = await control.write([put], revision === undefined ? [] : [{ key: put.key, revision }])
  if (written.kind === 'done') return printLines([`revision ${written.revision}`])

  const conflict = revision === 0 ? 'already exists' : `is not at revision ${revision}`
  const reason = written.kind === 'conflict' ? `"${put.key}" ${conflict}` : '--ttl expired before the write'
  throw new Fault('control/conflict', `nothing was written: ${reason}`)
}

function parseReadConsistency(text: string): ReadConsistency {
  const staleMs = parseDuration(text)
  const read = staleMs === undefined ? READ_MODES.find((kind) => kind === text) : { staleMs }
  if (read === undefined)
    throw controlOptionError(`--read must be one of ${READ_MODES.join(', ')}, or a duration such as 500ms`)
  return read
}

function printJsonLines(rows: readonly object[]): void {
  printLines(rows.map((row) => JSON.stringify(row)))
}
