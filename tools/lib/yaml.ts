/** Re-exports the package yaml. Only this file imports it. */
export { parse as parseYaml, stringify as renderYaml } from 'yaml'
