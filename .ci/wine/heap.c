// Wine 8 searches its lists of free memory one block after the other, under one lock. Simulations
// allocate so much that they would take hours. So this keeps freed blocks for reuse, by size.
//
// It is part of bcryptprimitives.dll, which every Rust program loads before its first allocation.
#include <string.h>
#include <windows.h>

// A block of class n has 2^n bytes. Blocks above the last class go back to Wine.
enum { FIRST_CLASS = 4, LAST_CLASS = 20 };

// Precedes each block.
typedef union {
    SLIST_ENTRY while_free;
    int class;
} Header;

static SLIST_HEADER free_blocks[LAST_CLASS + 1];

static int class_of(SIZE_T size) {
    return size <= (1 << FIRST_CLASS) ? FIRST_CLASS : 64 - __builtin_clzll(size - 1);
}

static void *WINAPI allocate(HANDLE heap, DWORD flags, SIZE_T size) {
    int class = class_of(size);
    int is_kept = class <= LAST_CLASS;
    Header *header = is_kept ? (Header *)InterlockedPopEntrySList(&free_blocks[class]) : NULL;
    if (header == NULL) {
        header = HeapAlloc(heap, flags, sizeof(Header) + (is_kept ? (SIZE_T)1 << class : size));
    } else if (flags & HEAP_ZERO_MEMORY) {
        memset(header + 1, 0, size);
    }
    if (header == NULL) {
        return NULL;
    }
    header->class = class;
    return header + 1;
}

static BOOL WINAPI release(HANDLE heap, DWORD flags, void *block) {
    Header *header = (Header *)block - 1;
    if (header->class > LAST_CLASS) {
        return HeapFree(heap, flags, header);
    }
    InterlockedPushEntrySList(&free_blocks[header->class], &header->while_free);
    return TRUE;
}

static void *WINAPI resize(HANDLE heap, DWORD flags, void *block, SIZE_T size) {
    Header *header = (Header *)block - 1;
    if (header->class <= LAST_CLASS && header->class == class_of(size)) {
        return block;
    }
    void *moved = allocate(heap, flags, size);
    if (moved != NULL) {
        int is_kept = header->class <= LAST_CLASS;
        SIZE_T had = is_kept ? (SIZE_T)1 << header->class : HeapSize(heap, 0, header) - sizeof(Header);
        memcpy(moved, block, min(had, size));
        release(heap, flags, block);
    }
    return moved;
}

// Sends the program's calls of a function in kernel32.dll to another one.
static void redirect(const char *name, void *replacement) {
    void *original = GetProcAddress(GetModuleHandleA("kernel32.dll"), name);
    char *program = (char *)GetModuleHandleA(NULL);
    IMAGE_NT_HEADERS *headers = (IMAGE_NT_HEADERS *)(program + ((IMAGE_DOS_HEADER *)program)->e_lfanew);
    IMAGE_DATA_DIRECTORY table = headers->OptionalHeader.DataDirectory[IMAGE_DIRECTORY_ENTRY_IAT];
    void **imports = (void **)(program + table.VirtualAddress);
    DWORD protection;
    VirtualProtect(imports, table.Size, PAGE_READWRITE, &protection);
    for (SIZE_T index = 0; index < table.Size / sizeof(void *); index++) {
        if (imports[index] == original) {
            imports[index] = replacement;
        }
    }
    VirtualProtect(imports, table.Size, protection, &protection);
}

BOOL WINAPI DllMain(HINSTANCE library, DWORD reason, void *is_loaded_with_program) {
    (void)library;
    // A program that loads this later already has blocks without a header.
    if (reason == DLL_PROCESS_ATTACH && is_loaded_with_program) {
        redirect("HeapAlloc", allocate);
        redirect("HeapFree", release);
        redirect("HeapReAlloc", resize);
    }
    return TRUE;
}
