/* Fuzzes the JSON reader. */

#include "target.h"

#include "json.c"

static void walk(json value, int depth)
{
    json_text(value);
    json_source(value, "");
    json_is_true(json_member(value, "name"));
    for (json each = json_first(value); each && depth > 0; each = json_next(each)) {
        walk(each, depth - 1);
        walk(json_value(each), depth - 1);
    }
}

static void fuzz(char *input, size_t size)
{
    walk(json_root(input), 4);
}
