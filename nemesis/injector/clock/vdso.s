# The source of CODE in vdso.py, which has the model.  tests/nemesis/injector/clock/test_vdso.py compares the two.
        .intel_syntax noprefix
        .set WAITS_MAX, 24
        .set SPURIOUS, 0x08; .set IF_ABSTIME, 0x10; .set TIMER, 0x20; .set SYSCALL, 0x40; .set IF_WALL, 0x80   # see timed_waits.py
        .set BILLION, 1000000000
        .set waits, start - 8 * WAITS_MAX   # each: the function (6 bytes), its flags, its result on a timeout
        .set rows, waits - 8 * 24           # each: since, base, rate
        .set version, rows - 8
start:
clock_gettime:                              # edi = clock, rsi = timespec
        cmp edi, 8; jb 1f
        mov eax, 228; syscall; ret
1:      push rsi; call read; pop rsi
store:  xor edx, edx; mov ecx, BILLION; div rcx
        mov [rsi], rax; mov [rsi+8], rdx; xor eax, eax; ret

gettimeofday:                               # rdi = timeval, rsi = zone
        push 96; pop rax; syscall
        test rdi, rdi; jz 1f
        mov rsi, rdi; xor edi, edi; call clock_gettime
        imul rdx, rdx, 274877907; shr rdx, 38; mov [rsi+8], rdx     # divides by 1000
1:      ret

time:                                       # rdi = seconds
        push rdi; push rax; push rax; mov rsi, rsp; xor edi, edi; call clock_gettime
        pop rax; pop rdi; pop rdi
        test rdi, rdi; jz 1f
        mov [rdi], rax
1:      ret

read:                                       # edi = clock.  Returns rax = skewed ns, r9 = true ns, r10 = rate
        mov r8, [rip+version]
        lea rsi, [rsp-16]; mov eax, 228; syscall
        imul rax, [rsi], BILLION; add rax, [rsi+8]; mov r9, rax
        imul ecx, edi, 24; lea rsi, [rip+rows]; add rsi, rcx
        mov r10, [rsi+16]; sub rax, [rsi]; imul r10; shrd rax, rdx, 32; add rax, [rsi+8]
        test r8b, 1; jnz read
        cmp r8, [rip+version]; jne read
        ret

stubs:                                      # one for each entry of `waits`
        .set index, 0
        .rept WAITS_MAX
        mov al, index; jmp timed_wait
        .set index, index + 1
        .endr

        # The frame of `timed_wait`, from rbp.  The six arguments are at 8, and a seventh at 64.
        .set FUNCTION, -8; .set FLAGS, -16; .set TIMEOUT, -15; .set CLOCK, -24; .set DEADLINE, -32
        .set COPY, -56; .set BEGAN, -80; .set TRUE_DEADLINE, -88; .set SEVENTH, -96
timed_wait:
        push r9; push r8; push rcx; push rdx; push rsi; push rdi; push rbp; mov rbp, rsp
        movzx eax, al; lea rcx, [rip+waits]; mov rax, [rcx+8*rax]
        mov rcx, rax; shl rcx, 16; shr rcx, 16; push rcx; shr rax, 48
        test al, SYSCALL; jz 1f
        mov al, 3 | IF_ABSTIME; cmp di, 230; je 1f                  # clock_nanosleep
        mov ax, 0x103 | IF_ABSTIME | TIMER
        cmp di, 286; je 1f; cmp di, 223; je 1f                      # timerfd_settime, timer_settime
        cmp di, 202; jne unchanged                                  # futex
        mov ax, 1<<6 | 1<<9 | 1<<11 | 1<<13; bt eax, edx; jnc unchanged
        mov ax, 0xff04
1:      push rax; mov ecx, eax; and ecx, 7; lea r8, [rbp+8+8*rcx]   # r8 = where the deadline's address is
        mov rsi, [r8]; test rsi, rsi; jz unchanged
        test al, IF_ABSTIME; jz 1f
        test byte ptr [r8-8], 1; jnz 1f
unchanged:
        call arguments; leave; add rsp, 48; jmp r11
1:      mov r9, rsi; test al, TIMER; jz 1f
        add rsi, 16                                                 # an itimerspec begins with its interval
1:      mov rdx, [rsi]; lea rcx, [rdx-1]; shr rcx, 32; jnz unchanged    # it disarms, or means "never"
        mov ecx, BILLION; cmp [rsi+8], rcx; jae unchanged
        xor edi, edi; cmp edx, ecx; setb dil                        # only a wall clock counts over 31 years
        jae 1f; test al, IF_WALL; jnz unchanged
1:      and al, IF_ABSTIME | TIMER; cmp al, IF_ABSTIME; jne 1f
        mov edi, [r8-16]; cmp edi, 8; jae unchanged                 # a sleep names its clock
1:      push rdi; imul rdx, rcx; add rdx, [rsi+8]; push rdx
        push 0x656e6f31; push rax; push rax                         # MARK, behind the COPY of the deadline
        sub rsi, r9; mov rax, rsp; sub rax, rsi; mov [r8], rax
        push [r9+8]; push [r9]; push rax; push rax; push rax
        call read
again:  mov [rbp+BEGAN], rax; neg rax; add rax, [rbp+DEADLINE]; jg 1f
        add rax, r9; jg 4f                                          # it is overdue
        push 1; pop rax; jmp 4f
1:      test r10, r10; jnz 2f
        add rax, 1000000; jmp 3f                                    # a frozen clock must not make it spin
2:      test byte ptr [rbp+FLAGS], TIMER; jnz 3f
        mov rdx, rax; shr rdx, 32; shl rax, 32; div r10
3:      add rax, r9
4:      mov [rbp+TRUE_DEADLINE], rax; lea rsi, [rbp+COPY]; call store
        pop rax; push [rbp+64]; call arguments; call r11; mov [rbp+SEVENTH], rax
        movsx ecx, byte ptr [rbp+TIMEOUT]; cmp eax, ecx; jne done
        mov edi, [rbp+CLOCK]; call read
        cmp r9, [rbp+TRUE_DEADLINE]; jb done                        # that was no timeout
        cmp rax, [rbp+DEADLINE]; jge done
        cmp rax, [rbp+BEGAN]; jl done                               # the wall clock was put right meanwhile
        test byte ptr [rbp+FLAGS], SPURIOUS; jz again
        push 0
done:   pop rax; leave; add rsp, 48; ret

arguments:
        mov rdi, [rbp+8]; mov rsi, [rbp+16]; mov rdx, [rbp+24]; mov rcx, [rbp+32]; mov r8, [rbp+40]; mov r9, [rbp+48]
        mov r11, [rbp+FUNCTION]; ret
