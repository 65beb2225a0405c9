/**
 * The address space of this process, most of which goes to the memory maps of stores and to WebAssembly memories.
 * It is usually 128 TiB or more, but 512 GiB on some arm64 kernels and under qemu-user, and less under `ulimit -v`.
 */
import { readFileSync } from 'node:fs'
import type { OptionTable } from '#base/lib/options.ts'
import { ifPossible } from '#base/io/node/disk/if-possible.ts'

/** The index of `startstack` among the fields of /proc/self/stat that follow the program's name. */
const STACK_FIELD = 25
/**
 * The size of the address space below which V8 must do without the guard regions that it reserves around each
 * WebAssembly memory. With them a memory takes 8 GiB, so this is enough for 512 memories (512 × 8 GiB = 4
 * TiB). A thread has two or three.
 */
const GUARDED_BYTES_MIN = 2 ** 42
/** The environment variable that carries `--map-size`. */
const MAP_VARIABLE = 'DROVER_MAP_SIZE'

export const mapOptions = {
  mapBytes: {
    flag: 'map-size',
    type: 'bytes',
    min: 16 << 20,
    help: "Address space for each store's memory map (default: twice its disk, but at most an eighth of the address space unless the store needs more)",
    over: 'writes stop (`store/disk-low`) until a restart with a larger map; stored data is still served',
  },
} as const satisfies OptionTable

/** Returns the size of the address space, or Infinity where /proc does not show it. */
export function addressSpaceBytes(): number {
  const read = (name: string): string => ifPossible(() => readFileSync(`/proc/self/${name}`, 'latin1')) ?? ''
  const limit = Number(/^Max address space +(\d+)/m.exec(read('limits'))?.[1])

  // Estimate the size from the stack's address, rounded up to a power of two, because the kernel puts the
  // stack near the highest address.
  const stack = Number(read('stat').replace(/.*\) /s, '').split(' ')[STACK_FIELD])
  return Math.min(limit || Infinity, 2 ** Math.ceil(Math.log2(stack || Infinity)))
}

/**
 * Returns the Node flags that a child process needs to fit in the address space. If that is small, V8 must
 * check WebAssembly's bounds in code instead of using guard regions.
 */
export function addressSpaceFlags(): string[] {
  return addressSpaceBytes() < GUARDED_BYTES_MIN ? ['--disable-wasm-trap-handler'] : []
}

/** Applies `--map-size` to this process, and to the threads and processes that it starts from now on. */
export function setMapSize(bytes: number): void {
  process.env[MAP_VARIABLE] = String(bytes)
}

/** Returns the value of `--map-size`, if it is set. */
export function chosenMapSize(): number | undefined {
  return Number(process.env[MAP_VARIABLE]) || undefined
}
