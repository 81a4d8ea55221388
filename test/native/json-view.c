/* Prints what the JSON reader sees in each text on stdin. A NUL ends each text. The arguments are keys to look up. */

#define _GNU_SOURCE
#include "../../native/json.h"
#include <stdio.h>

static void print_view(json value, char **keys)
{
    bool is_object = value && *value == '{';
    printf("{\"source\":%s,\"text\":\"%s\",\"isTrue\":%s,\"found\":[", json_source(value, "null"), json_text(value),
           json_is_true(value) ? "true" : "false");
    for (char **key = keys; *key; key++)
        printf("%s%s", json_source(json_member(value, *key), "null"), key[1] ? "," : "");
    printf("],\"inside\":%c", is_object ? '{' : '[');
    for (json each = json_first(value); each; each = json_next(each)) {
        if (is_object)
            printf("\"%s\":", json_text(each));
        print_view(is_object ? json_value(each) : each, keys);
        if (json_next(each))
            putchar(',');
    }
    printf("%c}", is_object ? '}' : ']');
}

int main(int count, char **words)
{
    char *text = NULL;
    size_t room = 0;
    while (count > 1 && getdelim(&text, &room, '\0', stdin) > 0) {
        print_view(json_root(text), words + 1);
        putchar('\0');
    }
}
