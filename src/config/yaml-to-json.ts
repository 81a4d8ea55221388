/** Converts another program's YAML, because only this folder knows the parser. */

import { parse } from 'yaml'

export const yamlToJson = (text: string): string => JSON.stringify(parse(text))
